"""The inputs of a table restore: the manifest and rows that the recovered server prints, and the live objects."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from haop.backup.identifiers import format_table_name
from haop.clients.postgres.connection import BoundedConnection, query
from haop.errors import HaopError

RELATIONS = frozenset({"TABLE", "VIEW", "MATERIALIZED VIEW"})

_SCRIPTS = ("1_wanted", "2_needed", "3_dependents", "4_properties", "5_left_out", "6_moved", "7_manifest", "8_rows")
_END = b"\n\\.\n"  # COPY doubles each backslash of a value, so no row looks like this

# Linux allows 128 KiB for an argument, and 2 MiB for all. An object beyond the limit counts as gone, and is restored.
_MAX_FINGERPRINTS = 30_000
_FINGERPRINTS_PER_ARGUMENT = 2_000
_FINGERPRINTS = """
    SELECT concat(
        name, ',', CASE WHEN has_schema_privilege(%(user)s::name, namespace, 'USAGE') THEN definition END,
        ',', file, ',', position
    ) FROM ({}) AS fingerprints ORDER BY classid = 'pg_class'::regclass, objid LIMIT %(most)s"""
_EXTENSIONS = "SELECT extname, nspname FROM pg_extension JOIN pg_namespace ON pg_namespace.oid = extnamespace"


class Argument(NamedTuple):
    """The type of an argument of a function or an operator."""

    schema: str
    name: str
    array: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Item:
    """An object that is restored."""

    key: int
    unit: int  # the key of the table or type that it is a part of; else its own
    kind: str  # as ALTER names it
    schema: str  # the new one
    name: str
    home: str  # the former schema
    oid: int = 0  # the former one
    arguments: tuple[Argument, ...] = ()
    owner: str = ""  # the former one
    asked: bool = False  # requested by the operator; else a dependency
    named: bool = False  # a function body names it
    definition: str | None = None  # of such a function
    follows: bool = False  # moves with its table into another schema
    definer: bool = False  # a SECURITY DEFINER function
    private: bool = False  # a function that PUBLIC could not execute
    listed: bool = False  # a table whose number of rows is printed
    managed_as: str | None = None  # what it was to an extension, such as "hypertable"; the restored one is a plain one
    renamed_to: str | None = None  # the name under which the live database still has this table
    has_children: bool = False  # by inheritance
    lacks_rows: bool = False  # it is unlogged, or has gaps
    gaps: Sequence[str] = ()  # the partitions and children whose rows it lacks, each with the reason

    @property
    def whole(self) -> bool:
        """Whether the item is a top-level object, not a part of another."""
        return self.key == self.unit

    @property
    def former_name(self) -> str:
        """The object's `schema.name` in the backup, before it was restored into a new schema."""
        return format_table_name((self.home, self.name))


class FormerSchema(NamedTuple):
    """A schema that restored objects were in at the recovery target."""

    key: int
    name: str
    owner: str


class Need(NamedTuple):
    """A condition of a step. It is met if the object returns, or else if the fact holds in the live database."""

    fact: str
    key: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """Statements that create an object, or give one a property, when restored tables move back.

    They use the former names.
    """

    key: int | None  # by which other steps need it
    label: str | None  # type and identity of the object that it creates; None for a property
    causes: Sequence[int]  # the objects with which it is dropped
    carrier: int | None  # the restored object with which it was loaded
    kind: str | None  # kind and name in the list of omitted objects
    name: str | None
    owner: str | None  # the only role that may run it; None: any
    stage: Literal["parent", "definition", "refresh", "key", "other table", "revoke", "grant"]
    statements: Sequence[str]  # the first of a key lacks ALTER TABLE, and a REVOKE lacks the roles
    needs: Sequence[Need]
    tables: Sequence[str]  # the one that the object is a part of; for a key also the referenced one
    grantor: str | None  # of a grant that is not from the owner
    table_oid: int | None  # of the first of `tables`, which keeps it when it is renamed


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """The objects to restore, and how to load them."""

    objects: Sequence[Item]  # the requested ones first, in the order of the request
    needs: Sequence[tuple[int, int]]  # a unit, and one that it depends on
    loads: Sequence[tuple[Sequence[int], str]]  # the tables in which SELECT finds the next rows, and their COPY
    sequences: Sequence[str]  # statements that set them
    extensions: Mapping[str, str]  # needed and gone, each with its schema
    reused: Sequence[str]  # descriptions of objects that are reused from the live database
    used_schemas: Sequence[str]
    authors: Sequence[str]  # the former owners of all restored or reused objects
    left_out: Mapping[str, Sequence[str]]  # names, by their kind
    homes: Sequence[FormerSchema]
    steps: Sequence[Step]
    size: int = 0  # in bytes, of the tables in the recovered server

    @classmethod
    def parse(cls, text: bytes) -> Manifest:
        """Parse the JSON that describes the objects in a dump of restored tables."""
        found = json.loads(text)
        found["objects"] = [
            Item(**{**each, "arguments": tuple(map(Argument._make, each["arguments"]))}) for each in found["objects"]
        ]
        found["homes"] = [*map(FormerSchema._make, found["homes"])]
        found["steps"] = [Step(**{**each, "needs": [*map(Need._make, each["needs"])]}) for each in found["steps"]]
        return cls(**{**found, "extensions": dict(found["extensions"]), "left_out": dict(found["left_out"])})

    @property
    def schemas(self) -> list[str]:
        """The names of the new schemas into which the objects are restored."""
        return sorted({each.schema for each in self.objects})


class TableDump:
    """The recovered server's output: the manifest, the SQL for before and after the load, the rows, their counts.

    The constructor blocks until the manifest and the SQL have arrived.

    Raises:
        HaopError: the output is incomplete.
    """

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._unread = bytearray()
        self.manifest = Manifest.parse(self._line())
        self.before, self.after = [self._take(int(size)) for size in self._line().split()]

    def rows(self) -> Iterator[bytes]:
        """Yield the rows of the next table, in pieces of any size."""
        self._need(len(_END) - 1)
        if not self._unread.startswith(_END[1:]):
            while (end := self._unread.find(_END)) < 0:
                yield self._take(max(0, len(self._unread) - len(_END)))
                self._need(len(self._unread) + 1)
            yield self._take(end + 1)
        self._take(len(_END) - 1)

    def counts(self) -> dict[int, int]:
        """Read and return the number of rows of each table in the recovered server, by the table's key.

        They follow the last rows.
        """
        return {int(key): int(count) for key, count in map(bytes.split, b"".join(self.rows()).splitlines())}

    def finish(self) -> None:
        """Wait for the end of the script, which may still fail."""
        if self._unread or any(self._pieces):
            raise HaopError("the restored copy has printed more than its tables")

    def _line(self) -> bytes:
        while (end := self._unread.find(b"\n")) < 0:
            self._need(len(self._unread) + 1)
        return self._take(end + 1)

    def _take(self, size: int) -> bytes:
        self._need(size)
        taken = bytes(self._unread[:size])
        del self._unread[:size]
        return taken

    def _need(self, size: int) -> None:
        while len(self._unread) < size:
            if (piece := next(self._pieces, None)) is None:
                raise HaopError("the restored copy has ended before it printed all tables")
            self._unread += piece


@dataclass(frozen=True, slots=True)
class Names:
    """The names in a live database that a restored object may collide with."""

    schemas: Collection[str]
    taken: Collection[tuple[str, str, str, tuple[Argument, ...]]]  # kind, schema, name, arguments
    keywords: Collection[str]  # that need quotes

    def has(self, kind: str, schema: str, name: str, arguments: tuple[Argument, ...] = ()) -> bool:
        """Return whether the name is taken for an object of that kind. Relations and types share a namespace."""
        shared = kind in {"VIEW", "MATERIALIZED VIEW", "SEQUENCE", "INDEX", "TYPE"}
        return ("TABLE" if shared else kind, schema, name, arguments) in self.taken


def has_database(link: BoundedConnection, name: str) -> bool:
    """Return whether a login finds a database by this name, which the server then compares without conversion."""
    statement = "SELECT 1 FROM pg_database WHERE convert_to(datname, getdatabaseencoding()) = %s"
    return bool(link.execute(statement, [name.encode()]).fetchone())


def script_arguments(link: BoundedConnection, asked: Sequence[tuple[str, str | None]], user: str) -> list[str]:
    """Return the arguments with which `backup.sh` dumps tables from a recovered server.

    They are WISH, SQL and FINGERPRINT of its `table`: the selection, the script, and the live objects.

    Args:
        link: a superuser's connection to the database that gets the tables.
        asked: schemas and tables; None stands for the whole schema.
        user: an object in a schema that this role cannot use is not reused.
    """
    definitions = query("restore/tables/definitions")
    found = link.execute(_FINGERPRINTS.format(definitions), {"user": user, "most": _MAX_FINGERPRINTS})
    fingerprints, step = [row[0] for row in found], _FINGERPRINTS_PER_ARGUMENT
    selection = {"asked": asked, "extensions": dict(link.execute(_EXTENSIONS).fetchall())}
    first, *rest = (query(f"restore/tables/{name}") for name in _SCRIPTS)
    script = "\n".join([first, f"CREATE TEMP TABLE fingerprints AS\n{definitions};", *rest])
    return [
        json.dumps(selection, ensure_ascii=False),  # a database in SQL_ASCII cannot read the escapes
        script,
        *(" ".join(fingerprints[at : at + step]) for at in range(0, len(fingerprints), step)),
    ]


def live_names(link: BoundedConnection, schemas: Collection[str]) -> Names:
    """Return all schema names, and the names of the objects in `schemas`."""
    found = link.execute(query("restore/tables/names"), {"schemas": list(schemas)})
    return Names(
        {name for (name,) in link.execute("SELECT nspname FROM pg_namespace")},
        {(kind, schema, name, tuple(map(Argument._make, types))) for kind, schema, name, types in found},
        {word for (word,) in link.execute("SELECT word FROM pg_get_keywords() WHERE catcode <> 'U'")},
    )
