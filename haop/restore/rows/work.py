"""What `haop undo` and `haop restore rows` tell the code that they share. Pure."""

import shlex
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from haop.backup.changes.model import Change, Kind
from haop.backup.changes.ways_back import copy_before
from haop.backup.commit import Commit
from haop.backup.identifiers import format_table_name
from haop.model.hint import Hint


class Unnamed(str):
    """Stands in a sentence for a table whose name was not recorded. No command can take it."""

    __slots__ = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Work:
    """The tables whose rows go back. Partitions and children count for their topmost parent."""

    title: str  # what is undone; it follows "undo" and "the undo of" in sentences
    database: str
    is_default_database: bool
    tables: Mapping[int, str]  # by OID, with the names that they had then
    # The OIDs of their partitions and children that may have rows to take back; others count for nothing. None: all.
    written: Collection[int] | None = None
    before: Commit | str  # the state that returns: that before a commit, or at a value of --to-time
    renewed: Collection[int] = ()  # a key that is there before and after belongs to two different rows
    doubtful: Collection[int] = ()  # the renewed tables in which such a key may also belong to one updated row
    # By table: the inserts or updates between the two states that are other work, and are not undone.
    staying: Mapping[int, Collection[Kind]] = field(default_factory=dict)

    @property
    def target(self) -> list[str]:
        """The option of a restore for the state that returns."""
        return ["--before" if isinstance(self.before, Commit) else "--to-time", str(self.before)]

    @property
    def copy(self) -> str:
        """The command that makes a copy of the cluster in that state."""
        if isinstance(self.before, Commit):
            return f"haop {copy_before(self.before)}"
        return shlex.join(["haop", "copy", "../restored", *self.target])

    def table_restore(self, names: Iterable[str]) -> str:
        """Return the command that restores these tables in that state; if one has no name, a copy."""
        tables = [*names]
        if named(tables) != tables:
            return self.copy
        return self.command("restore", "table", *sorted(tables), *self.target)

    def undo_of(self, names: Iterable[str]) -> str | None:
        """Return the command that does this work only in these tables, if there is one."""
        return None

    def command(self, *words: str) -> str:
        """Return a command line of haop for this database."""
        database = [] if self.is_default_database else ["--database", self.database]
        return Hint(shlex.join(["haop", *words, *database]), "restore")


def name_of(change: Change) -> str:
    """Return the name of a changed table for a sentence."""
    name = change.table or change.earlier_name
    return format_table_name(name) if name else Unnamed(f"the table with the OID {change.oid or 'unknown'}")


def named(names: Iterable[str]) -> list[str]:
    """Return the names that a command can take."""
    return [each for each in names if not isinstance(each, Unnamed)]
