"""Stored state: every file that haop keeps about a cluster, in `.haop` and in the cluster's state directory.

Begin with `record.py`, which shows how a record is declared, read and written. `records/` has the declarations that
the core decides on, and each feature has its own in its `records.py`.

    declarations    finds all declarations, and deletes records by them
    directory       moves records between `.haop` and the state directory
    mirror          copies the state directory into a Docker volume
    event_log       the audit trail, which is appended to and rotated
"""
