"""Finds the undos of the same commits that have run in the database. Equal values would be no proof of one.

An undo comments on its table `undone`, in its transaction. So the proof goes with the undo's schema, and with a restore
of the cluster to an earlier time.
"""

import json
from contextlib import suppress
from dataclasses import dataclass

from haop.clients.postgres.connection import BoundedConnection
from haop.restore.rows.scope import Scope

_MARKS = """
    SELECT nspname::text, d.xmin::text, description FROM pg_description AS d
    JOIN pg_class AS c ON (classoid, objoid, objsubid) = (c.tableoid, c.oid, 0)
    JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE relname = 'undone' AND nspname ~ '^restored_[0-9_]+$' ORDER BY age(d.xmin) DESC"""


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierUndo:
    """An undo that has run."""

    schema: str
    xid: str  # of the rows that it has written
    tables: frozenset[int]
    only_deletes: bool
    skipped: int

    def is_all_of(self, scope: Scope) -> bool:
        """Return whether this undo has done all that one with that scope would do."""
        return not self.skipped and self.tables >= scope.tables.keys() and self.only_deletes <= scope.only_deletes


def mark(scope: Scope) -> str:
    """Return the comment for an undo; its file adds the number of skipped conflicts."""
    fields = {"commits": _commits(scope), "tables": sorted(scope.tables), "only_deletes": scope.only_deletes}
    return json.dumps({**fields, "of_repair": bool(scope.repairs.count)})


def find(link: BoundedConnection, scope: Scope) -> list[EarlierUndo]:
    """Return the undos of these commits, without those after which an undo in their tables was undone."""
    found: list[EarlierUndo] = []
    for schema, xid, text in link.execute(_MARKS):
        with suppress(ValueError, KeyError, TypeError):  # the owner may have written another comment
            fields = json.loads(text)
            tables = frozenset(fields["tables"])
            if fields["of_repair"]:
                found = [each for each in found if not each.tables & tables]
            if fields["commits"] == _commits(scope):
                only_deletes, skipped = bool(fields["only_deletes"]), int(fields["skipped"])
                found.append(
                    EarlierUndo(schema=schema, xid=xid, tables=tables, only_deletes=only_deletes, skipped=skipped)
                )
    return found


def _commits(scope: Scope) -> str:
    return f"{scope.commits.first.lsn}..{scope.commits.last.lsn}"
