"""Backups and restores.

The scripts of `templates/backup/` receive WAL, take and prune backups, and copy them offsite, all without haop;
`service.py` calls them. Pure functions decide what a restore uses: `repository.py` parses the stored backups, WAL and
timelines, and `choice.py` chooses the backup and WAL for a target. Begin with `recovery.py`, which executes that choice
for the restores of `haop/restore/`. `post_restore.py` sets the backups of the
previous version aside, and `previous_version.py` says how to restore them.
"""
