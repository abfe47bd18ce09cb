"""The clients of a drill: they connect like an application, and add each write and read to the ledger.

Writers and readers use the endpoint, or a multi-host connection string. One more writer connects only to the old
primary, to detect writes accepted after the promotion. An idle client has no connection, and so measures stalls of
haop itself. The module also defines the options of a run: load, route and audit details.
"""

import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import psycopg

from haop.addons.endpoint import running
from haop.addons.endpoint.config import INNER_PORT, PrimaryEndpoint, ReplicaEndpoint
from haop.clients.postgres.connection import BoundedConnection, Login, error_summary, open_connection
from haop.core.cluster import Cluster
from haop.core.project import actor
from haop.drills import queries
from haop.drills.ledger import PACE_SECONDS, TRANSACTION_PACE_SECONDS, Ledger, Log, Outcome, lists_of
from haop.errors import Refused
from haop.model.config.endpoint import LOOPBACK
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.system import waiting
from haop.system.tolerance import tolerated

_CONNECT_SECONDS = 1.0

STATEMENT_SECONDS = 1.0
_TRANSACTION_WRITERS = 2
SCRIPT = "your SQL"  # the name of the client that runs --sql
_SCRIPT_PACE_SECONDS, _SCRIPT_SECONDS = 0.02, 10.0  # the operator's statements may be slow
# A server logs each connection that it refuses, so the client pinned to the old primary retries less often.
_PINNED_PAUSE_SECONDS = 0.2

# SQLSTATEs of statements that were not executed: read-only, not accepting connections, no such role or database.
_REFUSED_SQLSTATES = {"25006", "57P03", "28000", "28P01", "3D000", "53300"}


@dataclass(frozen=True, slots=True)
class Route:
    """The addresses of the endpoint; None: clients have a list of all nodes."""

    writes: Endpoint | None = None
    reads: Endpoint | None = None

    @property
    def name(self) -> str:
        """The value of `--route`."""
        return "endpoint" if self.writes else "direct"


DIRECT = Route()


def choose(cluster: Cluster, wanted: str | None, target: str, *, loses_host: bool = False) -> Route:
    """The route of that name; without a name, the endpoint if this machine can reach one.

    Over several hosts it is preferably not on the host of `target`, the node that the drill harms; with `loses_host`,
    it never is.

    Raises:
        Refused: the endpoint was requested, but cannot be used.
    """
    spec = cluster.project.spec
    if wanted != "direct":
        route = _over_hosts(cluster, target, loses_host=loses_host) if spec.hosts else _on_this_machine(cluster)
        if route:
            return route
    if wanted != "endpoint":
        return DIRECT
    if not spec.endpoint:
        raise Refused(
            "this cluster has no endpoint",
            hint=Hint("omit --route; or add [endpoint] to haop.toml, then: haop up", "up"),
        )
    raise Refused("the endpoint cannot be reached from this machine", hint="haop status; or use --route direct")


def _on_this_machine(cluster: Cluster) -> Route | None:
    writes = _address(cluster, PrimaryEndpoint.name)
    return Route(writes, _address(cluster, ReplicaEndpoint.name)) if writes else None


def endpoint_over_hosts(cluster: Cluster, target: str) -> tuple[running.Running, str] | None:
    """The endpoint that the clients of a drill use, and its machine."""
    spec = cluster.project.spec
    found = [(each, each.place or spec.host_of(each.name)) for each in running.find(cluster)]
    return min(found, key=lambda each: each[1] == spec.host_of(target), default=None)


def _over_hosts(cluster: Cluster, target: str, *, loses_host: bool) -> Route | None:
    """Return the route to an endpoint of a cluster over several hosts; None if the drill can use no endpoint.

    The route goes through ssh: an endpoint may admit only the clients of its own host.
    """
    from haop.core.runtimes.hosts import ssh  # noqa: PLC0415 - only needed over hosts

    spec, found = cluster.project.spec, endpoint_over_hosts(cluster, target)
    if not (spec.endpoint and found) or (loses_host and found[1] == spec.host_of(target)):
        return None
    endpoint, machine = found
    with tolerated("the drill cannot use the endpoint"):
        if not endpoint.place:
            return Route(*(ssh.local_end(spec.hosts.host(machine), Endpoint(LOOPBACK, n)) for n in spec.endpoint.ports))
        address = Endpoint(cluster.runtime.adopted_endpoints.address(machine), INNER_PORT)
        host = next((each for each in spec.hosts.machines if each.name == machine), None)
        return Route(local) if _is_reachable(local := ssh.local_end(host, address) if host else address) else None
    return None


def _address(cluster: Cluster, name: str) -> Endpoint | None:
    """The sidecar's published port, or else its container address; None if neither accepts a connection."""
    spec, runtime = cluster.project.spec, cluster.runtime
    if not spec.endpoint or name not in spec.sidecars:
        return None
    addresses = [Endpoint(spec.endpoint.client_address, port)] if (port := spec.sidecars[name].port) else []
    if container := runtime.address(name):
        addresses.append(Endpoint(container, INNER_PORT))
    return next(filter(_is_reachable, addresses), None)


def _is_reachable(address: Endpoint) -> bool:
    try:
        socket.create_connection((address.host, address.port), _CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


@dataclass(frozen=True, slots=True)
class Load:
    """The number of single-row writers and readers, their pace, and the operator's optional SQL."""

    writers: int = 2
    readers: int = 1
    pace: float = PACE_SECONDS  # between two rows of a writer
    script: str = ""  # SQL statements of the operator

    @property
    def connections(self) -> int:
        """The maximum number of connections, including the transaction writers and the pinned writer."""
        return self.writers + _TRANSACTION_WRITERS + self.readers + bool(self.script) + 1


DEFAULT_LOAD = Load()


class Workload:
    """Clients that write or read while `running()` is open."""

    def __init__(
        self,
        ledger: Ledger,
        nodes: Mapping[str, Endpoint],
        login: Login,
        load: Load = DEFAULT_LOAD,
        *,
        reconnects: bool = False,
        route: Route = DIRECT,
    ) -> None:
        self._ledger = ledger
        self._route = route
        self._nodes = nodes
        self._login = login
        self._script = load.script
        self._reconnects = reconnects  # writers open a new connection for each write
        self._stop = threading.Event()
        last = load.writers + _TRANSACTION_WRITERS + 1
        new_log = partial(Log, step=last)
        rows = [new_log(f"writer {number}", first=number, pace=load.pace) for number in range(1, load.writers + 1)]
        ledger.transaction_writers = [
            new_log(f"writer {number} (transactions)", first=number, pace=TRANSACTION_PACE_SECONDS)
            for number in range(load.writers + 1, last)
        ]
        ledger.writers = [*rows, *ledger.transaction_writers]
        ledger.pinned = new_log(ledger.pinned.client, first=last)
        names = ["reader"] if load.readers == 1 else [f"reader {number}" for number in range(1, load.readers + 1)]
        ledger.scripts = [Log(SCRIPT, pace=_SCRIPT_PACE_SECONDS)] if load.script else []
        ledger.readers = [Log(name) for name in names]

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the clients while the context is open."""
        old = self._nodes[self._ledger.old_primary]
        others = tuple(endpoint for endpoint in self._nodes.values() if endpoint != old)
        writes, reads = self._route.writes, self._route.reads
        # Like an application with a single host, a client of the endpoint accepts any server.
        writer = (
            partial(self._open_through_endpoint, writes)
            if writes
            else partial(self._open, (old, *others), "read-write")
        )
        reader = partial(self._open_through_endpoint, reads) if reads else partial(self._open, (*others, old), "any")
        pinned = partial(self._open, (old,), "read-write")  # refused by a standby without an entry in its log
        clients: list[Callable[[], None]] = [self._idle]
        for log in self._ledger.writers:
            request = self._transact if log in self._ledger.transaction_writers else _Client.insert
            clients.append(partial(self._repeat, log, writer, request, reconnects=self._reconnects))
        clients.append(partial(self._repeat, self._ledger.pinned, pinned, _Client.insert, pause=_PINNED_PAUSE_SECONDS))
        clients += [partial(self._repeat, log, reader, _Client.read) for log in self._ledger.readers]
        script_writer = partial(writer, timeout=_SCRIPT_SECONDS)
        clients += [partial(self._repeat, log, script_writer, self._run_script) for log in self._ledger.scripts]
        with waiting.running_threads(clients, self._stop):
            try:
                yield
            finally:
                self._ledger.ended_at = time.monotonic()

    def _open_through_endpoint(self, endpoint: Endpoint, timeout: float = STATEMENT_SECONDS) -> _Client:
        """Connect through the endpoint as "localhost": the certificates do not list container addresses."""
        return self._open((Endpoint("localhost", endpoint.port),), "any", timeout, hostaddr=endpoint.host)

    def _open(
        self, order: tuple[Endpoint, ...], session: str, timeout: float = STATEMENT_SECONDS, hostaddr: str | None = None
    ) -> _Client:
        connection = open_connection(
            order,
            self._login,
            name="haop drill",
            answer_seconds=timeout,
            target_session_attrs=session,
            hostaddr=hostaddr,
            client_encoding="utf-8",  # the role may have another one
        )
        return _Client(connection)

    def _repeat(
        self,
        log: Log,
        connect: Callable[[], _Client],
        request: Callable[[_Client, int], _Answer],
        *,
        reconnects: bool = False,
        pause: float = 0.0,
    ) -> None:
        """Send a request at each tick, and reconnect after an error."""
        client: _Client | None = None
        for _ in self._ticks(log.pace):
            begun, error, outcome = time.monotonic(), None, Outcome.REFUSED
            answer: _Answer = None, 0
            address: Endpoint | None = None
            try:
                client = client or connect()
                address = client.address
                outcome = Outcome.INDETERMINATE
                answer = request(client, log.next_id)
                if not client.sync_wait_cancelled:
                    outcome = Outcome.ACKNOWLEDGED
                if reconnects:
                    _close(client)
                    client = None
            except psycopg.Error as problem:
                if problem.sqlstate in _REFUSED_SQLSTATES:
                    outcome = Outcome.REFUSED
                error = error_summary(problem)
                _close(client)
                client = None
            node, lsn = answer
            if node not in self._nodes and address:  # Patroni gives every server the name of the cluster
                node = next((name for name, endpoint in self._nodes.items() if endpoint == address), node)
            log.append(begun, time.monotonic(), outcome, node, error, lsn=lsn)
            if error:
                self._stop.wait(pause)
        _close(client)

    def _transact(self, client: _Client, number: int) -> _Answer:
        lists = lists_of(number)
        first, second, *_ = client.execute(queries.transaction(number, lists))
        self._ledger.read[number] = {
            name: queries.own_entries(items) for name, (_, _, items) in zip(lists, (first, second), strict=True)
        }
        return _answer(second)

    def _run_script(self, client: _Client, _: int) -> _Answer:
        client.run(self._script)
        return None, 0

    def _idle(self) -> None:
        for _ in self._ticks(PACE_SECONDS):
            now = time.monotonic()
            self._ledger.idle.append(now, now, Outcome.ACKNOWLEDGED)

    def _ticks(self, pace: float) -> Iterator[None]:
        """Yields at each multiple of the pace; a missed tick is skipped."""
        while not self._stop.is_set():
            yield
            self._stop.wait(pace - time.monotonic() % pace)


_Answer = tuple[str | None, int]  # the server's name, and its position in the WAL


class _Client:
    """A connection that reads the server's name from each result, because a proxy may route it to any node."""

    def __init__(self, connection: BoundedConnection) -> None:
        self.connection = connection
        self.address = Endpoint(connection.info.host, connection.info.port)
        self.sync_wait_cancelled = False  # whether the last commit stopped waiting for synchronous replication
        connection.add_notice_handler(self._notice)

    def execute(self, statements: str, parameters: tuple[int, ...] | None = None) -> list[tuple[Any, ...]]:
        """Run statements in one transaction; the first row of each that returns rows."""
        self.sync_wait_cancelled = False
        cursor, rows = self.connection.execute(statements.encode(), parameters), []
        while True:
            if cursor.description and (row := cursor.fetchone()):
                rows.append(row)
            if not cursor.nextset():
                return rows

    def run(self, statements: str) -> None:
        """Run statements without fetching their rows, whose types psycopg may be unable to load."""
        cursor = self.connection.execute(statements.encode())
        while cursor.nextset():
            pass

    def insert(self, number: int) -> _Answer:
        return _answer(self.execute(queries.INSERT, queries.row(number))[0])

    def read(self, _: int) -> _Answer:
        """Read a row, if there is one."""
        return next(((str(name) or None, 0) for (name,) in self.execute(queries.SELECT)), (None, 0))

    def _notice(self, notice: psycopg.errors.Diagnostic) -> None:
        """Detect a cancelled synchronous wait: the write is committed locally, but perhaps on no standby."""
        # The warning has no SQLSTATE of its own, and source_function does not depend on lc_messages.
        self.sync_wait_cancelled |= notice.source_function == "SyncRepWaitForLSN"


def _answer(row: tuple[Any, ...]) -> _Answer:
    return str(row[0]) or None, Lsn.parse(row[1]).position


def _close(client: _Client | None) -> None:
    if client is not None:
        client.connection.close()


@dataclass(frozen=True, slots=True)
class AuditDetails:
    """Audit details of a drill: operator, approver, ticket and reason."""

    operator: str = ""
    approved_by: str = ""
    ticket: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillOptions:
    """The options shared by all drills of one command."""

    occasion: AuditDetails = field(default_factory=lambda: AuditDetails(operator=actor()))
    load: Load = DEFAULT_LOAD
    route: str | None = None  # of the clients; None: the endpoint where there is one
    max_outage_seconds: float = 60.0  # without writes; then the cluster is repaired at once
