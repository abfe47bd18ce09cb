"""The ways to get data back from the backups.

`rows/` undoes commits, `tables/` brings tables back, and `machine/` brings back the application of a lost machine.
Begin with `tables/command.py`.
"""
