"""What the restores of rows and tables store, besides the folder `restores` of `haop/backup/records.py`."""

from haop.core.state.record import Entry, Kind

RESTORE_LOCK = Entry(
    "restore.lock", about="An undo, or a restore of rows or tables, holds it until its plan is ready.", kind=Kind.LOCK
)
