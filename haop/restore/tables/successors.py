"""Records which table each restored copy stands for, so that a later undo can follow a table that was brought back."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from haop.backup.records import TABLE_RESTORES
from haop.clients.postgres.connection import BoundedConnection
from haop.core.project import Project
from haop.model.lsn import Lsn
from haop.restore.tables.manifest import Manifest
from haop.system import private_files

_COPIES = """
    SELECT earlier, c.oid::bigint FROM unnest(%s::bigint[], %s::text[], %s::text[]) AS copies (earlier, schema, name)
    JOIN pg_namespace AS n ON nspname = schema JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, name::name)"""
_IN_PLACE = """
    SELECT c.oid::bigint FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE c.oid = ANY (%s::oid[]) AND relkind IN ('r', 'p') AND nspname !~ '^restored_[0-9_]+$'"""
_DATABASE = "SELECT oid::bigint FROM pg_database WHERE datname = current_database()"


class Successor(NamedTuple):
    """The live table that haop has brought back in place of a dropped one."""

    oid: int
    stop: Lsn  # the last record of WAL that its rows have


def record(project: Project, link: BoundedConnection, manifest: Manifest, stop: Lsn) -> None:
    """Store the OIDs of the tables that were just loaded, with those of their originals."""
    tables = [each for each in manifest.objects if each.kind == "TABLE"]
    columns = [each.oid for each in tables], [each.schema for each in tables], [each.name for each in tables]
    ((database,),) = link.execute(_DATABASE)
    fields = {"database": database, "stop": str(stop), "tables": link.execute(_COPIES, columns).fetchall()}
    private_files.ensure_folder(folder := TABLE_RESTORES.path(project))
    private_files.write(folder / f"{manifest.schemas[0]}.json", json.dumps(fields))


def find(project: Project, link: BoundedConnection) -> dict[int, Successor]:
    """Return the tables of this database that haop has brought back, by the OIDs of the dropped ones."""
    ((database,),) = link.execute(_DATABASE)
    copies = [*_read(project, database)]
    oids = [oid for earlier, copy in copies for oid in (earlier, copy.oid)]
    live = {oid for (oid,) in link.execute(_IN_PLACE, [oids])}
    found: dict[int, Successor] = {}
    for earlier, copy in reversed(copies):  # a copy may have been dropped and brought back in its turn
        if earlier not in live and (last := copy if copy.oid in live else found.get(copy.oid)):
            found.setdefault(earlier, Successor(last.oid, min(copy.stop, last.stop)))
    return found


def _read(project: Project, database: int) -> Iterator[tuple[int, Successor]]:
    for path in sorted(TABLE_RESTORES.path(project).glob("restored_*.json")):
        with suppress(OSError, ValueError, KeyError, TypeError):  # an undo then refuses that table
            fields = json.loads(path.read_text())
            if fields["database"] == database:
                stop = Lsn.parse(fields["stop"])
                yield from [(int(earlier), Successor(int(oid), stop)) for earlier, oid in fields["tables"]]
