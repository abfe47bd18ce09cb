"""Finds the undos of the same commits that have run in the database. Equal values would be no proof of one.

An undo comments on its table `undone`, in its transaction. The operator may drop that table's schema, so haop also
records the comment of an undo that it has run itself, with a position in the WAL. A restore of the cluster to an
earlier time takes both proofs back.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from haop.backup.records import TABLE_RESTORES
from haop.backup.repository import History
from haop.clients.postgres.connection import BoundedConnection
from haop.core.project import Project
from haop.model.lsn import Lsn
from haop.restore.rows.scope import Scope
from haop.system import private_files

_MARKS = """
    SELECT concat_ws('.', nspname, nullif(relname, 'undone')), d.xmin::text, description FROM pg_description AS d
    JOIN pg_class AS c ON (classoid, objoid, objsubid) = (c.tableoid, c.oid, 0)
    JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE relname ~ '^undone(_[0-9]+)?$' AND nspname ~ '^restored_[0-9_]+$'"""
_POSITION = "SELECT lsn::text, pg_walfile_name(lsn) FROM pg_current_wal_lsn() AS lsn"


class Mark(NamedTuple):
    """The comment of an undo, and the transaction that wrote it."""

    xid: str
    text: str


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


def marks(link: BoundedConnection) -> dict[str, Mark]:
    """Return the marks that the database has, by schema; that of an unfinished part, by schema and table."""
    return {schema: Mark(xid, text) for schema, xid, text in link.execute(_MARKS)}


def record(project: Project, link: BoundedConnection, schema: str) -> None:
    """Store the mark of an undo that has just run, if it has one."""
    if found := marks(link).get(schema):
        ((lsn, segment),) = link.execute(_POSITION)
        fields = {**found._asdict(), "timeline": int(segment[:8], 16), "lsn": lsn}
        private_files.write(TABLE_RESTORES.path(project) / f"{schema}.undone", json.dumps(fields))


def recorded(project: Project, history: History) -> dict[str, Mark]:
    """Return the stored marks of the undos that are part of a history, by schema."""
    found = {}
    for path in TABLE_RESTORES.path(project).glob("restored_*.undone"):
        with suppress(OSError, ValueError, KeyError, TypeError):  # the undo then compares again
            fields = json.loads(path.read_text())
            if history.has(fields["timeline"], Lsn.parse(fields["lsn"])):
                found[path.stem] = Mark(str(int(fields["xid"])), fields["text"])
    return found


def find(scope: Scope, by_schema: Mapping[str, Mark]) -> list[EarlierUndo]:
    """Return the undos of these commits, without those after which an undo in their tables was undone."""
    found: list[EarlierUndo] = []
    for schema, (xid, text) in sorted(by_schema.items()):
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
    return f"{scope.commits.first.lsn}..{scope.commits.last.lsn} in {scope.database}"
