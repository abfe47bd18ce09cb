"""The rules of the offsite store, as pure decisions over its listings. `worker/` carries them out.

The store has the layout of the repository, with all WAL compressed; a backup that is a plain data directory there is
`backups/ID.tar.gz`. A backup is complete once it has `backups/ID.info`. rclone's "crypt" encrypts all names and
contents. No object is written twice: begin with `objects.py`, `journal.py` and `lineages.py`, which say how.

`uploads.py`, `losses.py` and `deletions.py` decide for the cluster that writes; `contents.py` and `fetching.py` decide
for a restore.
"""
