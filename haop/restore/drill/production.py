"""Production as PostgreSQL and Docker show it: the drill's commit, the tables, and the work to which a drill yields."""

import secrets
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import repeat
from typing import NamedTuple, Self

from haop.agent import maintenance
from haop.clients.docker import helpers
from haop.clients.postgres.connection import STALL_SECONDS, BoundedConnection, Unanswered, connected, query
from haop.core.cluster import Cluster
from haop.core.project import Project, locks
from haop.errors import HaopError, NoPrimary
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.restore.drill.records import OPERATOR_LOCK
from haop.restore.drill.scratch import Scratch
from haop.system.waiting import repeat_in_background

_LOOK_SECONDS, _LOOKS_FOR_A_SESSION, _SILENT_SESSIONS = 0.5, 4, 3
_STARTED = "SELECT pg_postmaster_start_time()::text WHERE NOT pg_is_in_recovery()"
_POSITION = "SELECT pg_walfile_name(lsn), lsn::text FROM pg_current_wal_insert_lsn() AS lsn"
_DATABASES = "SELECT oid, datname, datallowconn FROM pg_database WHERE datconnlimit <> -2 AND datname <> %s"
_NO_TABLE = 0  # the key of a database itself


class Relation(NamedTuple):
    """A database, or one of its tables."""

    name: str
    is_unlogged: bool = False


Catalog = Mapping[tuple[int, int], Relation]  # by the OIDs of database and table, which a restore keeps


class Position(NamedTuple):
    """A place in the WAL. Positions of one timeline compare as their LSNs do."""

    segment: str
    offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Primary:
    """The server that takes the writes."""

    cluster: Cluster
    node: str
    endpoint: Endpoint
    started: str

    @classmethod
    def find(cls, cluster: Cluster) -> Self:
        """Ask each node; over hosts the timer has no access to the other hosts' Docker. Raises `NoPrimary`."""
        for node in cluster.project.spec.nodes:
            endpoint = cluster.runtime.endpoint(node.name)
            with suppress(Unanswered), connected(endpoint, cluster.accounts.admin) as connection:
                if row := connection.execute(_STARTED).fetchone():
                    return cls(cluster=cluster, node=node.name, endpoint=endpoint, started=row[0])
        raise NoPrimary("the drill compares the store with production, and no primary answers", hint="haop status")

    def commit(self) -> tuple[str, Position]:
        """Commit a row in haop's own database, and return its token and a position after its commit record."""
        token = secrets.token_hex(16)
        with self._connected() as connection:
            connection.execute(query("restore/drill/commit"))
            connection.execute("INSERT INTO public.offsite_drill VALUES (%s)", [token])
            return token, _position(connection)

    def write_again(self, token: str) -> Position:
        """Write further WAL, which shows in the store that all before it has arrived. Returns the position after it."""
        with self._connected() as connection:
            connection.execute("SET synchronous_commit = local")
            connection.execute("UPDATE public.offsite_drill SET at = now() WHERE token = %s", [token])
            return _position(connection)

    def catalog(self) -> Catalog:
        """Return the databases and their tables, without haop's own."""
        with self._connected() as connection:
            databases = connection.execute(_DATABASES, [maintenance.DATABASE]).fetchall()
        found = {}
        for oid, database, allows_sessions in databases:
            found[oid, _NO_TABLE] = Relation(f"the database {database}")
            try:
                for table, name, is_unlogged in self._tables(database) if allows_sessions else ():
                    found[oid, table] = Relation(f"{name} in {database}", is_unlogged)
            except Unanswered:
                with self._connected() as connection:  # it may just have been dropped
                    if any(each[:2] == (oid, database) for each in connection.execute(_DATABASES, [""])):
                        raise
        return found

    def is_unchanged(self) -> bool:
        """Return whether the server is still primary, without a restart. Raises `Unanswered`."""
        with connected(self.endpoint, self.cluster.accounts.admin) as connection:
            return connection.execute(_STARTED).fetchone() == (self.started,)

    def _tables(self, database: str) -> list[tuple[int, str, bool]]:
        with self._connected(database) as connection:
            connection.accept_any_bytes()
            return connection.execute(query("restore/drill/tables")).fetchall()

    def _connected(self, database: str = maintenance.DATABASE) -> AbstractContextManager[BoundedConnection]:
        login = replace(self.cluster.accounts.admin, database=database)
        return connected(self.endpoint, login, answer_seconds=STALL_SECONDS)


def _position(connection: BoundedConnection) -> Position:
    ((segment, lsn),) = connection.execute(_POSITION).fetchall()
    ((size,),) = connection.execute("SELECT setting::int FROM pg_settings WHERE name = 'wal_segment_size'").fetchall()
    return Position(segment, Lsn.parse(lsn).position % size)


def urgent_work(project: Project, scratch: Scratch, *, is_scheduled: bool) -> str | None:
    """Return the command or restore that is running, to which the drill yields."""
    if record := locks.command_record(project):
        return f"haop {record.get('command')} is running"
    if is_scheduled and locks.holder(OPERATOR_LOCK.path(project)):
        return "an operator reads the store"
    for purpose in ("restore", "file-restore") if scratch.docker else ():
        if scratch.docker and helpers.is_running(scratch.docker, f"{project.spec.name}-{purpose}"):
            return "a restore is running"
    return None


@contextmanager
def yielding(project: Project, scratch: Scratch, primary: Primary | None, *, is_scheduled: bool) -> Iterator[None]:
    """Halt the drill as soon as a command or a restore runs, or the primary fails or changes.

    No session stays open: that would hold up a smart shutdown.
    """
    looks = silences = 0

    def look() -> None:
        nonlocal looks, silences
        looks += 1
        with suppress(HaopError, OSError):  # without Docker the drill fails by itself
            if work := urgent_work(project, scratch, is_scheduled=is_scheduled):
                scratch.halt(work)
        if primary and (silences or not looks % _LOOKS_FOR_A_SESSION):
            try:
                if not primary.is_unchanged():
                    scratch.halt(f"{primary.node} was restarted, or is no longer the primary")
                silences = 0
            except Unanswered as error:
                silences += 1
                if silences >= _SILENT_SESSIONS:
                    scratch.halt(f"{primary.node} is slow or has failed: {error.message}")

    look()
    scratch.check()
    with repeat_in_background(look, repeat(_LOOK_SECONDS), name="urgent work"):
        yield
