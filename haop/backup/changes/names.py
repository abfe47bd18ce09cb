"""The lists of database, schema and table names that `templates/backup/names.sh` keeps in the repository."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from haop.backup.config import archives
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.lsn import Lsn


class SystemCatalog(IntEnum):
    """The system catalogs whose WAL is read, by their fixed OIDs."""

    TYPE = 1247
    ATTRIBUTE = 1249
    CLASS = 1259
    DATABASE = 1262
    CONSTRAINT = 2606
    DEPEND = 2608
    INDEX = 2610
    INHERITS = 2611
    NAMESPACE = 2615
    REWRITE = 2618
    TRIGGER = 2620


PARTS = (SystemCatalog.CONSTRAINT, SystemCatalog.INDEX, SystemCatalog.TRIGGER)  # of a table
SHARED = 0  # the database of pg_database
FIRST_USER_OID = 16384

_CATALOGS = {
    "database": SystemCatalog.DATABASE,
    "schema": SystemCatalog.NAMESPACE,
    "relation": SystemCatalog.CLASS,
    "columns": SystemCatalog.ATTRIBUTE,  # without their names, before format 10
    "attributes": SystemCatalog.ATTRIBUTE,
    "constraint": SystemCatalog.CONSTRAINT,
    "index": SystemCatalog.INDEX,
    "trigger": SystemCatalog.TRIGGER,
}

Key = tuple[SystemCatalog, int, int]  # with the database and the OID


class Entry(NamedTuple):
    """A database, a schema, a relation, the columns of a table, or one of its constraints, indexes and triggers."""

    catalog: SystemCatalog
    database: int
    oid: int
    catalog_file: int
    versions: Sequence[tuple[str, int]]  # ctid and xmin of its rows there
    name: str = ""
    kind: str = ""  # relkind; of a database "open", "unused", or "closed" to the monitoring role
    schema: int = 0
    file: int = 0
    parent: int = 0  # of a partition or a chunk; the first one of an inheritance child; the table of a part
    size: int = 0  # the estimated rows of a small table, rounded up; 0: unknown, or large
    columns: Sequence[str | None] = ()  # the name for each of `versions`; None: the column is dropped


@dataclass(slots=True)
class NameList:
    """A snapshot of the names of databases, schemas and tables, or its differences from the snapshot before."""

    timeline: int
    position: int  # all that it shows was committed before
    is_whole: bool
    checked: int  # it was still true at this position
    removed: list[Key] = field(default_factory=list)
    entries: list[Entry] = field(default_factory=list)


def record(cluster: Cluster) -> None:
    """Make the backup services record the current names of all databases and tables.

    A table that lives only for seconds then has a name in the listing of changes.
    """
    if archives(cluster.project.spec.sidecars):
        with suppress(HaopError):  # the listing then shows a number
            for service in BackupService.all_of(cluster):
                service.run("names", "record")


def parse(lines: Iterable[str]) -> list[NameList]:
    """Parse the output of `backup.sh names print`. Damaged lines are ignored, because the files are untrusted."""
    lists: list[NameList] = []
    for line in lines:
        with suppress(ValueError, LookupError, TypeError):
            match line.split():
                case ["+", *words]:
                    lists[-1].entries.append(_parse_entry(words))
                case ["-", kind, database, oid]:
                    lists[-1].removed.append((_CATALOGS[kind], int(database), int(oid)))
                case ["list", timeline, lsn, kind]:
                    position = Lsn.parse(lsn).position
                    lists.append(NameList(int(timeline), position, kind == "whole", checked=position))
                case ["checked", timeline, listed, lsn]:
                    last = lists[-1]
                    if (last.timeline, last.position) == (int(timeline), Lsn.parse(listed).position):
                        last.checked = Lsn.parse(lsn).position
    return sorted(lists, key=lambda each: (each.timeline, each.position))  # the files' order is that of a clock


def _parse_entry(words: Sequence[str]) -> Entry:
    catalog, (database, oid, file), rest = _CATALOGS[words[0]], map(int, words[1:4]), words[4:]
    if words[0] == "columns":
        return Entry(catalog, database, oid, file, [*zip(rest[::2], map(int, rest[1::2]), strict=True)])
    if catalog is SystemCatalog.ATTRIBUTE:
        columns = [None if each == "-" else _decode(each) for each in rest[2::3]]
        versions = [(ctid, int(xmin)) for ctid, xmin, _ in zip(rest[::3], rest[1::3], columns, strict=True)]
        return Entry(catalog, database, oid, file, versions, columns=columns)
    schema, own_file, parent, size = map(int, [*rest[4:], "0", "0", "0", "0"][:4])
    name, kind = _decode(rest[2]), "".join(rest[3:4])
    return Entry(catalog, database, oid, file, [(rest[0], int(rest[1]))], name, kind, schema, own_file, parent, size)


def _decode(name: str) -> str:
    return bytes.fromhex(name).decode(errors="replace")


def merged(lists: Iterable[NameList]) -> list[Entry]:
    """Return the databases, schemas and tables that result from applying these full or partial snapshots in order."""
    entries: dict[Key, Entry] = {}
    for each in lists:
        if each.is_whole:
            entries.clear()
        for key in each.removed:
            entries.pop(key, None)
        entries.update((entry[:3], entry) for entry in each.entries)
    return [*entries.values()]
