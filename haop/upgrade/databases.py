"""The SQL of an upgrade: what the primary has before, and what each database needs afterwards."""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace

import psycopg

from haop.agent import maintenance
from haop.cluster import Cluster
from haop.engines.nodes import observe_after_stall
from haop.errors import ConnectionFailed, NoPrimary, Refused
from haop.model.service import Endpoint
from haop.model.settings import OF_RESULTS
from haop.postgres.connection import BoundedConnection, Login, connected, query, reason

_NAMED_TABLES = 5
_UNKNOWN_ROWS = "the number of changed rows is unknown"
_LONG_SECONDS = 24 * 3600.0  # a statement that takes as long as the data are large
_UNLOGGED = "SELECT oid::regclass::text FROM pg_class WHERE relpersistence = 'u' AND relkind IN ('r', 'S') ORDER BY 1"
_OPEN_DATABASES = "SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1"
_PROVIDERS = {"i": ("--locale-provider=icu", "--icu-locale"), "b": ("--locale-provider=builtin", "--builtin-locale")}


@dataclass(frozen=True, slots=True)
class Collation:
    """A collation that a database uses, as one node sees it; see `sql/collations.sql`."""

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
        """With `ctype`, the new cluster has that LC_CTYPE in place of C."""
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
    def parse(cls, source: Source, answer: str) -> "Offer":
        found = json.loads(answer)
        pairs = zip(source.collations, found["collations"], strict=True)
        changed = [(each, version) for each, version in pairs if version != each.actual]
        return cls(found["extensions"], changed, tuple(found["build"]))

    def missing(self, source: Source) -> str:
        """The extensions and collations that it lacks, with the databases that use them; "" if it has all."""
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


def examine(cluster: Cluster) -> Source:
    """Ask the primary, in every database."""
    extensions: dict[tuple[str, str], list[str]] = {}
    collations: list[Collation] = []
    unlogged: list[str] = []
    for database, link in each_database(cluster):
        for name, version in link.execute("SELECT extname::text, extversion FROM pg_extension"):
            extensions.setdefault((name, version), []).append(database)
        collations += [Collation(database, *row) for row in link.execute(query("upgrade/collations"))]
        unlogged += [f"{name} of {database}" for (name,) in link.execute(_UNLOGGED)]
    with primary(cluster) as link:
        cursor = link.execute(query("upgrade/cluster"), [[*OF_RESULTS]])
        values = dict(zip((column.name for column in cursor.description or ()), cursor.fetchall()[0], strict=True))
    values["settings"] = OF_RESULTS | values["settings"]
    return Source(**values, extensions=extensions, collations=collations, unlogged=unlogged)


def primary(cluster: Cluster, database: str = maintenance.DATABASE) -> AbstractContextManager[BoundedConnection]:
    """A superuser's session on the primary.

    Raises:
        NoPrimary: there is none.
    """
    login = replace(cluster.accounts.admin, database=database)
    return connected(_primary_endpoint(cluster), login, answer_seconds=_LONG_SECONDS)


def _primary_endpoint(cluster: Cluster) -> Endpoint:
    if not (node := observe_after_stall(cluster.engine.observe).primary):
        raise NoPrimary("no primary", hint="haop status")
    return node.endpoint


def session(cluster: Cluster, login: Login) -> AbstractContextManager[BoundedConnection]:
    """A session on the primary that can read any name. A statement with such a name needs `run`."""
    return _session_at(_primary_endpoint(cluster), login)


@contextmanager
def _session_at(endpoint: Endpoint, login: Login) -> Iterator[BoundedConnection]:
    with connected(endpoint, login, answer_seconds=_LONG_SECONDS) as link:
        link.accept_any_bytes()
        yield link


def run(link: BoundedConnection, statement: str) -> list[tuple[object, ...]]:
    """Run a statement that has names from that session; returns its rows."""
    cursor = link.execute(statement.encode(errors="surrogateescape"))
    return cursor.fetchall() if cursor.rownumber is not None else []


def names(cluster: Cluster) -> list[str]:
    """The databases that allow connections.

    Raises:
        Refused: the name of one is not UTF-8, so that haop cannot connect to it.
    """
    return _names_at(_primary_endpoint(cluster), cluster.accounts.admin)


def _names_at(endpoint: Endpoint, admin: Login) -> list[str]:
    with _session_at(endpoint, admin) as link:
        found = [name for (name,) in link.execute(_OPEN_DATABASES)]
    if odd := [name for name in found if re.search("[\udc80-\udcff]", name)]:
        raise Refused(f"the name of the database {odd[0]!a} is not UTF-8", hint="ALTER DATABASE ... RENAME TO ...")
    return found


def each_database(cluster: Cluster) -> Iterator[tuple[str, BoundedConnection]]:
    endpoint, admin = _primary_endpoint(cluster), cluster.accounts.admin
    for name in _names_at(endpoint, admin):
        with _session_at(endpoint, replace(admin, database=name)) as link:
            yield name, link


def execute(cluster: Cluster, database: str, *statements: str) -> None:
    """Run statements whose commits wait for no standby: there may be none yet.

    Raises:
        ConnectionFailed: with the server's error.
    """
    with session(cluster, replace(cluster.accounts.admin, database=database)) as link:
        for statement in ("SET synchronous_commit = local", *statements):
            run(link, statement)


def analyse(cluster: Cluster, say: Callable[[str], None], *, rough: bool = False) -> list[str]:
    """Make the planner's statistics. Returns warnings.

    Rough ones take the same time for any size, and replace none that pg_upgrade has carried over.
    """
    warnings = []
    for name, link in each_database(cluster):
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
                warnings.append(f"ANALYZE failed for the table {table} of the database {name}: {reason(error)}")
    return warnings


def update_extensions(cluster: Cluster, *, agreed: bool) -> list[str]:
    """Update the extensions that have a newer version. Returns a warning for each that was not updated."""
    due = [
        (name, *row)
        for name, link in each_database(cluster)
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


def counters(cluster: Cluster) -> str:
    """Identifies the primary's counters of rows: a promotion, a crash and pg_stat_reset() each begin new ones."""
    with primary(cluster) as link:
        return str(link.execute(query("upgrade/counters")).fetchall()[0][0])


def written_rows(cluster: Cluster, since: str) -> str:
    """A clause that names the tables with the most changed rows since `counters` returned that text.

    The counters miss open sessions, TRUNCATE and dropped tables, so they never prove that nothing was written.
    """
    try:
        if counters(cluster) != since:
            return _UNKNOWN_ROWS
        found = [
            (rows, f"{rows} in {table} of {name}")
            for name, link in each_database(cluster)
            for table, rows in link.execute(query("upgrade/written"))
        ]
    except (NoPrimary, ConnectionFailed):
        return _UNKNOWN_ROWS
    if not found:
        return _UNKNOWN_ROWS
    named = ", ".join(text for _, text in sorted(found, key=lambda pair: -pair[0])[:_NAMED_TABLES])
    more = f", and others in {len(found) - _NAMED_TABLES} tables" if len(found) > _NAMED_TABLES else ""
    return f"the primary has counted at least these changed rows: {named}{more}"
