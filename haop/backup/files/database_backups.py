"""What the snapshots need to know about the backups of a stack's databases."""

from collections.abc import Sequence
from typing import Protocol

from haop.backup.files.protocol import RetainedBackup


class DatabaseBackups(Protocol):
    """The backups of one database, with which a restore pairs the snapshots."""

    def wal_position(self) -> str:
        """Return the database's position as TIMELINE:LSN; "" if it is unknown."""

    def retained_backups(self) -> tuple[RetainedBackup, ...]:
        """Return the backups that exist; none if they are unknown."""

    def has_other_data(self) -> bool:
        """Return whether the database runs on other data than those of its backups."""


def wal_position(databases: Sequence[DatabaseBackups]) -> str:
    """Return the position for a snapshot's tag. The tag has room for one, and that is the first database's."""
    return databases[0].wal_position() if databases else ""


def have_other_data(databases: Sequence[DatabaseBackups]) -> bool:
    """Return whether a database has other data. The snapshots are then provisional, and none expires."""
    return any(database.has_other_data() for database in databases)
