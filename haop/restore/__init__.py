"""The ways to get data back from the backups.

Begin with `request.py`. Each restore is such a request, goes through `preflight.py`, and ends with an
outcome of `outcome.py`.

- A part of the data: `rows/` undoes commits and brings rows back, `tables/` tables, and `file.py` a file.
- All data: `cluster.py` replaces them, `nodes.py` restores nodes that have none, `copy.py` makes a new project, and
  `machine/` brings back the application of a lost machine. Each reads from top to bottom: choose, check,
  stage, activate, start, verify. Staging and activation are in `install.py`.
  The last three read the backups with `origin.py`, and choose among them with `lineage.py`.
- `deployment/` takes the images, the files and the data back together.
- `access/` sees to it that the application can log in after a restore of all data.
- `standby.py` rebuilds a standby from a backup.
"""
