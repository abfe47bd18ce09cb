"""Backups and restores.

The scripts of `templates/backup/` receive WAL, take and prune backups, and copy them offsite, all without haop.
What a restore uses is decided here, in pure functions: `repository.py` reads what is stored, `history.py` knows the
timelines, `choice.py` chooses backup and WAL for a target, `lines.py` tells clusters apart that share an ancestor.
Begin with `recovery.py`, which carries a choice out for `restore.py`, `from_backup.py`, `tables.py` and `copy.py`.
"""
