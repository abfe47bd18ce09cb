"""The SQL of an upgrade: what the primary has before, and what each database needs afterwards."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import psycopg

from haop.clients.postgres.collations import used_collations_query
from haop.clients.postgres.connection import BoundedConnection, error_summary, query
from haop.core.cluster import Cluster, sessions
from haop.errors import ConnectionFailed
from haop.model.settings import OF_RESULTS

_UNLOGGED = "SELECT oid::regclass::text FROM pg_class WHERE relpersistence = 'u' AND relkind IN ('r', 'S') ORDER BY 1"
_PROVIDERS = {"i": ("--locale-provider=icu", "--icu-locale"), "b": ("--locale-provider=builtin", "--builtin-locale")}


@dataclass(frozen=True, slots=True)
class Collation:
    """A collation that a database uses, as one node sees it; see `used_collations.sql`."""

    database: str
    oid: int
    provider: str  # "c": the C library; "i": ICU
    locale: str
    recorded: str | None  # the version in the catalog
    actual: str | None  # the version of the node's library; None: it names none
    indexes: Sequence[str]
    partitioned: Sequence[str]  # tables with ranges of text as their partitions


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """What an upgrade needs to know about the old cluster; see `sql/cluster.sql`."""

    superuser: str
    encoding: str
    collate: str
    ctype: str
    provider: str
    locale: str | None
    has_checksums: bool
    segment_bytes: int
    bytes: int
    settings: Mapping[str, str]
    tablespaces: Sequence[str]
    subscriptions: Sequence[str]
    slots: Sequence[str]
    closed: Sequence[str]  # databases that allow no connections
    invalid: Sequence[str]  # databases whose DROP was interrupted
    prepared: Sequence[str]  # transactions, each with its database
    identifier: str
    ascii_ctype: Sequence[str]  # databases in UTF-8 whose LC_CTYPE is C
    extensions: Mapping[tuple[str, str], Sequence[str]]  # name and version, with the databases that have it
    collations: Sequence[Collation]
    unlogged: Sequence[str]  # tables and sequences, each with its database

    def initdb_options(self, ctype: str | None) -> tuple[str, ...]:
        """Return initdb's options for a cluster like this one. With UTF8, `ctype` replaces an LC_CTYPE of C."""
        is_ascii = self.ctype in {"C", "POSIX"} and self.encoding == "UTF8"
        provider = _PROVIDERS.get(self.provider)
        return (
            f"--encoding={self.encoding}",
            "--locale=C",
            f"--lc-collate={self.collate}",
            f"--lc-ctype={ctype if ctype and is_ascii else self.ctype}",
            f"--wal-segsize={self.segment_bytes >> 20}",
            *((provider[0], f"{provider[1]}={self.locale}") if provider else ()),
        )

    @property
    def programs_query(self) -> str:
        """The query for the other programs; `Offer` reads its answer."""
        pairs = json.dumps([(each.provider, each.locale) for each in self.collations]).encode().hex()
        return f"SET haop.collations = '{pairs}'; {query('upgrade/programs')}"


@dataclass(frozen=True, slots=True)
class Offer:
    """What other programs have of the things that a cluster uses."""

    extensions: Mapping[str, str]  # their default versions
    changed_collations: Sequence[tuple[Collation, str | None]]  # with the version there; "missing" if there is none
    build: tuple[int, str, str]  # the version as a number and as text, and the folder of the programs

    @classmethod
    def parse(cls, source: Source, answer: str) -> Offer:
        found = json.loads(answer)
        pairs = zip(source.collations, found["collations"], strict=True)
        changed = [(each, version) for each, version in pairs if version != each.actual]
        return cls(found["extensions"], changed, tuple(found["build"]))

    def missing(self, source: Source) -> str:
        """Describe the extensions and collations that the new binaries lack, with their databases; "" if none."""
        lacking = [
            *(
                f"the extension {name} of the database {', '.join(users)}"
                for (name, _), users in sorted(source.extensions.items())
                if name not in self.extensions
            ),
            *(
                f"the collation {each.locale} of the database {each.database}"
                for each, there in self.changed_collations
                if there == "missing"
            ),
        ]
        return "; ".join(lacking)


def examine_primary(cluster: Cluster) -> Source:
    """Return the facts about the primary that an upgrade needs, such as each database's extensions and collations."""
    extensions: dict[tuple[str, str], list[str]] = {}
    collations: list[Collation] = []
    unlogged: list[str] = []
    for database, link in sessions.each_database(cluster):
        for name, version in link.execute("SELECT extname::text, extversion FROM pg_extension"):
            extensions.setdefault((name, version), []).append(database)
        collations += [Collation(database, *row) for row in link.execute(used_collations_query().encode())]
        unlogged += [f"{name} of {database}" for (name,) in link.execute(_UNLOGGED)]
    with sessions.on_primary(cluster) as link:
        cursor = link.execute(query("upgrade/cluster"), [[*OF_RESULTS]])
        values = dict(zip((column.name for column in cursor.description or ()), cursor.fetchall()[0], strict=True))
    values["settings"] = OF_RESULTS | values["settings"]
    return Source(**values, extensions=extensions, collations=collations, unlogged=unlogged)


def run(link: BoundedConnection, statement: str) -> list[tuple[object, ...]]:
    """Run a statement with names that were read through `haop.core.cluster.sessions`, and return its rows."""
    cursor = link.execute(statement.encode(errors="surrogateescape"))
    return cursor.fetchall() if cursor.rownumber is not None else []


def execute(cluster: Cluster, database: str, *statements: str) -> None:
    """Run statements whose commits wait for no standby: there may be none yet.

    Raises:
        ConnectionFailed: with the server's error.
    """
    with sessions.with_login(cluster, replace(cluster.accounts.admin, database=database)) as link:
        for statement in ("SET synchronous_commit = local", *statements):
            run(link, statement)


def analyse(cluster: Cluster, say: Callable[[str], None], *, rough: bool = False) -> list[str]:
    """Make the planner's statistics. Returns warnings.

    Rough ones take the same time for any size, and replace none that pg_upgrade has carried over.
    """
    warnings = []
    for name, link in sessions.each_database(cluster):
        say(name)
        link.execute("SET synchronous_commit = local")  # there may be no standby yet
        if rough:
            link.execute("SET default_statistics_target = 1")
        for (table,) in link.execute(query("upgrade/to_analyse"), [rough]).fetchall():
            try:
                run(link, f"ANALYZE (SKIP_LOCKED {rough}) {table}")
            except psycopg.Error as error:  # as of a function in an index
                if link.closed:
                    raise
                warnings.append(f"ANALYZE failed for the table {table} of the database {name}: {error_summary(error)}")
    return warnings


def update_extensions(cluster: Cluster, *, agreed: bool) -> list[str]:
    """Update the extensions that have a newer version. Returns a warning for each that was not updated."""
    due = [
        (name, *row)
        for name, link in sessions.each_database(cluster)
        for row in link.execute(query("upgrade/extension_updates"))
    ]
    warnings = []
    for database, extension, statement in due:
        why = f"as a superuser, in that database: {statement}"
        try:
            if agreed:
                execute(cluster, database, statement)
                continue
        except ConnectionFailed as error:
            why = error.message
        warnings.append(f"the extension {extension} of the database {database} is not updated; {why}")
    return warnings
