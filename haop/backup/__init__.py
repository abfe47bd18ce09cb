"""The backups of the database, and the recovery from them. The restores themselves are in `haop/restore/`.

The scripts of `templates/backup/` receive WAL, and take and prune backups, all without haop. Begin
with `service.py`, which calls them. Pure functions decide what a restore uses: `repository.py` parses the stored
backups, WAL and timelines, and `choice.py` chooses the backup and WAL for a target. `recovery.py` executes that choice.
`post_restore.py` sets the backups of the previous version aside, and `previous_version.py` says how to restore them.

`changes/` finds mistakes in the WAL, `files/` backs up the application's files, and `store/` has the offsite copy.
"""
