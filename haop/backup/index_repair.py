"""What a recovery has done to the indexes that do not fit this machine: the output of `indexes.sh`."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from haop.clients.postgres.collations import used_collations_query
from haop.clients.postgres.connection import query

_UNIQUE_VIOLATION, _EXCLUSION_VIOLATION = "23505", "23P01"
_ARCHITECTURE = "architecture"  # the reason for a rebuild; any other is a collation


@dataclass(frozen=True, slots=True, kw_only=True)
class BrokenIndex:
    """An index that could not be rebuilt."""

    database: str
    name: str  # as SQL
    error: str
    has_duplicates: bool
    is_of_architecture: bool


@dataclass(slots=True)
class IndexRepair:
    """The result of the repair in all databases."""

    architecture: str = ""  # of the backup, if it names one
    collations: list[str] = field(default_factory=list)  # those that have changed, with both versions
    rebuilt_for_collations: list[str] = field(default_factory=list)
    rebuilt_for_architecture: list[str] = field(default_factory=list)
    broken: list[BrokenIndex] = field(default_factory=list)
    partitioned: list[str] = field(default_factory=list)  # tables with ranges of text in a changed collation
    unexamined: list[str] = field(default_factory=list)  # databases

    def read(self, kind: str, words: Sequence[str]) -> None:
        """Take note of one line that the recovery has printed, unless it is about something else."""
        match kind, *words:
            case "examined", architecture:
                self.architecture = architecture
            case "unexamined", database:
                self.unexamined.append(database)
            case "collation", _, change if change not in self.collations:
                self.collations.append(change)
            case "partitioned", database, table:
                self.partitioned.append(f"{table} of the database {database}")
            case "rebuilt", _, reason, name:
                (self.rebuilt_for_architecture if reason == _ARCHITECTURE else self.rebuilt_for_collations).append(name)
            case "broken", database, reason, name, state, error:
                has_duplicates = state in {_UNIQUE_VIOLATION, _EXCLUSION_VIOLATION}
                self.broken.append(
                    BrokenIndex(
                        database=database,
                        name=name,
                        error=error,
                        has_duplicates=has_duplicates,
                        is_of_architecture=reason == _ARCHITECTURE,
                    )
                )


def script() -> str:
    """Return the script for psql that `repair_indexes` runs in each database."""
    repair = query("backup/repair_indexes").replace("{hypertables}", query("hypertables").rstrip())
    return repair.replace("{used_collations}", used_collations_query())
