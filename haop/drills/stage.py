"""The context of a running drill: access to the cluster, an observer of node roles, and a fault-injecting proxy."""

import asyncio
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import TypeVar

from haop.clients.postgres import observe
from haop.clients.postgres.connection import Login, connected
from haop.core.cluster import Cluster
from haop.core.engines import work
from haop.core.engines.base import REJOIN_SECONDS
from haop.core.project import guard_hold
from haop.core.runtimes.base import Machines
from haop.drills.ledger import ClusterEvent, Ledger, Source
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError
from haop.guard import process
from haop.model.server import Role
from haop.model.service import Endpoint
from haop.system import waiting
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import NO_PROGRESS, Work
from haop.system.waiting import WorkProbe, wait_until

T = TypeVar("T")
_OUTAGE_CHECK_SECONDS = 0.05

_PROBE_SECONDS = 0.05
_RECONNECT_SECONDS = 0.2  # a server logs each connection that it refuses
_UNREACHABLE = "stops answering"
_AS_PRIMARY = f"answers as {Role.PRIMARY}"

_HOST = "127.0.0.1"
_RETRANSMIT_SECONDS = 0.2  # TCP's minimum retransmission timeout
_LARGEST_PACKET = 2**16


class OutageTooLong(DeadlineExceeded):
    """The write outage reached --max-outage."""


class Stage:
    """The context passed to a drill's methods: records events, waits for recovery, and repairs the cluster."""

    def __init__(self, cluster: Cluster, ledger: Ledger, max_outage_seconds: float) -> None:
        self.cluster = cluster
        self.ledger = ledger
        self._max_outage_seconds = max_outage_seconds  # without writes
        self.guarded = False  # whether a guard promotes the standby
        self.new_primary: str | None = None  # if the role has moved
        self.salvaged_bytes: int | None = None
        self.fault_resources = ExitStack()  # resources of the fault; closed before `Drill.undo`
        self.nodes = {node.name: cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes}
        self.network = Network(self.nodes)  # used only by drills with `through_network`
        self.observer = Observer(ledger, self.nodes, cluster.accounts.admin)

    @property
    def target(self) -> str:
        """The node that gets the fault."""
        return self.ledger.target

    def _wait_until(
        self, probe: Callable[[], T | None], waiting_for: str, hint: str, progress: WorkProbe | None = None
    ) -> T:
        """Wait until the probe returns a value, while enforcing --max-outage.

        Raises:
            OutageTooLong: the write outage reached the limit.
        """

        def check() -> T | None:
            found = probe()
            if not found:
                self._check_outage()
            return found

        return wait_until(
            check, deadline=REJOIN_SECONDS, pause=0.01, waiting_for=waiting_for, hint=hint, progress=progress
        )

    def _check_outage(self) -> None:
        since = max((log.acknowledged_at for log in self.ledger.writers), default=0.0) or self.ledger.begun_at
        if since and time.monotonic() - since >= self._max_outage_seconds:
            guard = self.guarded and not process.running_guard(self.cluster.project)
            reason = ", and the guard has ended" if guard else ""
            raise OutageTooLong(
                f"ended by --max-outage: clients could not write for {self._max_outage_seconds:g} s{reason}"
            )

    @property
    def promoter(self) -> str | None:
        """The component that replaces a failed primary; None if the drill must promote a standby itself."""
        deployment = self.cluster.deployment
        return deployment.failover_by if self.guarded or not deployment.has_guard else None

    @property
    def machines(self) -> Machines:
        """Host-level faults; only for drills whose `unsupported_reason` requires several hosts."""
        machines = self.cluster.runtime.machines
        assert machines
        return machines

    def note(self, event: str, node: str, *, at: float | None = None, source: Source = Source.DRILL) -> None:
        """Record an event in the cluster, by default with the current time."""
        moment = ClusterEvent(time.monotonic() if at is None else at, event, node, source)
        if event == "promoted":
            self.ledger.promoted_at = moment.at
        self.ledger.moments.append(moment)

    def mark_inconclusive(self, reason: str) -> None:
        """Record that a step did not happen as intended, which makes the drill inconclusive."""
        self.ledger.doubts.append(reason)

    def mark_fault_start(self) -> None:
        """Set the start time of the fault. `inject` calls this again to exclude its preparation."""
        self.ledger.fault_at = time.monotonic()

    def hold(self, seconds: float) -> None:
        """Sleep while the clients keep running.

        Raises:
            OutageTooLong: the write outage reached the limit.
        """
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self._check_outage()
            time.sleep(min(left, _OUTAGE_CHECK_SECONDS))

    def await_failover(self) -> None:
        """Wait until another node is the primary: the guard or Patroni promotes it; without them, haop does."""
        if self.promoter:
            hint = "haop guard status, then haop events" if self.guarded else "haop status, then haop logs"
            moment = self._wait_until(self.promotion, f"{self.promoter} to promote a standby", hint=hint)
            self.new_primary, self.ledger.promoted_at = moment.node, moment.at
        else:
            done = self.cluster.replication.failover(None).run(NO_PROGRESS, self.note)
            self.new_primary, self.salvaged_bytes = done.node, done.salvaged_bytes
        self.await_writes("the new primary to acknowledge writes", except_by=self.ledger.old_primary)

    def promotion(self) -> ClusterEvent | None:
        """The first event in which another node answered as primary."""
        old, moments = self.ledger.old_primary, self.ledger.moments.copy()
        return next((each for each in moments if each.node != old and each.event.startswith(_AS_PRIMARY)), None)

    def was_fenced(self) -> bool:
        """Whether the guard has recorded a confirmed fence of the target since the fault."""
        since = SYSTEM_CLOCK.now() - timedelta(seconds=time.monotonic() - self.ledger.fault_at)
        phases = (phase for event in self.cluster.project.events(since) for phase in event.phases or ())
        fences = (phase for phase in phases if (phase["event"], phase["node"]) == ("fenced", self.target))
        return any(phase["at"] >= self.ledger.fault_at for phase in fences)

    def restart_stopped_nodes(self) -> None:
        """Wait until the guard has restarted the stopped nodes; without a guard, converge as `haop up` does."""
        if self.guarded:
            self._wait_until(
                lambda: self.observer.reaches(self.nodes) and self.all_streaming(),
                "every standby to stream",
                hint="haop guard status",
                progress=self.work,
            )
        else:
            self.cluster.engine.converge(self.cluster.services(), NO_PROGRESS)

    def work(self) -> Iterator[Work]:
        """The progress of the nodes that start or catch up."""
        status = self.cluster.engine.observe()
        yield from work.of_starting(self.cluster.runtime, status, self.nodes)
        yield from work.of_lagging(status, self.nodes)

    def all_streaming(self) -> bool:
        """Whether there is one primary, and every other node streams from it."""
        found = self.cluster.engine.observe()
        return found.primary is not None and all(map(found.streams, self.nodes.keys() - {found.primary.name}))

    def repair(self) -> None:
        """Converge as `haop up` does, even if a guard is running: the guard has had enough time."""
        try:
            with guard_hold.hold(self.cluster.project, "drill"):
                self.cluster.engine.converge(self.cluster.services(), NO_PROGRESS)
            if self.guarded:
                process.ensure(self.cluster.project)
        except HaopError as error:
            self.note(f"repair failed: {error.message}", self.target)

    def restore_redundancy(self, *, standbys_unaffected: bool) -> None:
        """Bring every node back. A failure is reported, and leaves the measurement valid.

        Args:
            standbys_unaffected: whether the standbys should have kept streaming; this is verified.
        """
        try:
            standbys_unaffected = (
                standbys_unaffected
                and self.all_streaming()
                and not self.observer.any_unreachable(since=self.ledger.fault_at)
            )
            if self.new_primary and not self.guarded:
                self.cluster.replication.rejoin(self.ledger.old_primary).run(NO_PROGRESS, self.note)
                self.cluster.replication.await_streaming(
                    frozenset(self.nodes.keys() - {self.new_primary}), REJOIN_SECONDS
                )
            else:
                self.restart_stopped_nodes()
        except HaopError as error:
            self.note(f"rejoin failed: {error.message}", self.target)
        else:
            self.ledger.redundant_at = self.ledger.fault_at if standbys_unaffected else time.monotonic()

    def await_writes(self, what: str, *, except_by: str | None = None) -> None:
        """Wait for the next acknowledged write; with `except_by`, for the first from any other node.

        Raises:
            OutageTooLong: the write outage reached the limit.
        """
        before = 0 if except_by else self.ledger.acknowledged()
        self._wait_until(
            lambda: self.ledger.acknowledged(except_by=except_by) > before,
            what,
            hint="haop status, then haop logs --level warning",
        )


class Observer:
    """Records each change of a role, and each time that two nodes are primary."""

    def __init__(self, ledger: Ledger, nodes: Mapping[str, Endpoint], login: Login) -> None:
        self._ledger = ledger
        self._nodes = nodes
        self._login = login
        self._stop = threading.Event()
        self._roles: dict[str, Role | None] = {}
        self._primaries: dict[str, tuple[float, float]] = {}  # first reply as primary, start of the last such probe

    def watching(self) -> AbstractContextManager[None]:
        """Poll every node while the context is open."""
        return waiting.running_threads([partial(self._watch, name) for name in self._nodes], self._stop)

    def reaches(self, names: Collection[str]) -> bool:
        """Whether each of these nodes answered its last probe."""
        return all(self._roles.get(name) for name in names)

    def any_unreachable(self, *, since: float) -> bool:
        """Whether any node has stopped answering since then."""
        moments = self._ledger.moments.copy()
        return any(each.event == _UNREACHABLE and each.at >= since for each in moments)

    def _watch(self, name: str) -> None:
        while not self._stop.is_set():
            try:
                with connected(self._nodes[name], self._login, answer_seconds=0.5) as connection:
                    while not self._stop.wait(_PROBE_SECONDS):
                        self.record(name, time.monotonic(), *observe.role_and_timeline(connection))
            except ConnectionFailed:
                self.record(name, time.monotonic(), None, 0)
                self._stop.wait(_RECONNECT_SECONDS)

    def record(self, name: str, probed_at: float, role: Role | None, timeline: int) -> None:
        """Record the result of a probe sent at `probed_at`. Two primaries count only if their intervals overlap."""
        if name in self._roles and self._roles[name] is not role:
            where = f" on timeline {timeline}" if timeline else ""  # a standby that does not stream yet has none
            event = _UNREACHABLE if role is None else f"answers as {role}{where}"
            self._ledger.moments.append(ClusterEvent(time.monotonic(), event, name, Source.OBSERVER))
        self._roles[name] = role
        since, _ = self._primaries.pop(name, (time.monotonic(), probed_at))
        if role is not Role.PRIMARY:
            return
        others = [*self._primaries.values()]
        self._primaries[name] = since, probed_at
        if any(since <= last and first <= probed_at for first, last in others):
            self._ledger.moments.append(
                ClusterEvent(time.monotonic(), "two nodes answer as primary", name, Source.OBSERVER)
            )


class Network:
    """A TCP proxy on loopback between the drill's clients and the servers, which can delay or block traffic.

    The servers, the guard and the application do not use it.
    """

    def __init__(self, servers: Mapping[str, Endpoint]) -> None:
        self.nodes: dict[str, Endpoint] = {}  # the proxy's address for each node, while it runs
        self.delay_seconds = 0.0  # of each packet
        self.drop_every = 0  # simulate the loss of every nth packet; 0: none
        self.silent = ""  # the node that no packet reaches or leaves
        self.delayed_packets = 0  # how many packets were delayed
        self._servers = servers
        self._opened: list[asyncio.Server] = []
        self._forwarded = 0

    @contextmanager
    def running(self) -> Iterator[None]:
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            asyncio.run_coroutine_threadsafe(self._open(), loop).result()
            yield
        finally:
            asyncio.run_coroutine_threadsafe(self._close(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()

    async def _open(self) -> None:
        for name, server in self._servers.items():
            opened = await asyncio.start_server(partial(self._connect, name, server), _HOST, 0)
            self._opened.append(opened)
            self.nodes[name] = Endpoint(_HOST, opened.sockets[0].getsockname()[1])

    async def _close(self) -> None:
        for opened in self._opened:
            opened.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _connect(
        self, name: str, server: Endpoint, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Forward both directions of a connection until either side closes it or fails."""
        opened = [writer]
        with suppress(OSError, asyncio.CancelledError):  # asyncio would print that it was cancelled
            answers, requests = await asyncio.open_connection(server.host, server.port)
            opened.append(requests)
            await asyncio.gather(self._forward(name, reader, requests), self._forward(name, answers, writer))
        for each in opened:
            each.close()

    async def _forward(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while packet := await reader.read(_LARGEST_PACKET):
            self._forwarded += 1
            lost = self.drop_every and self._forwarded % self.drop_every == 0
            if seconds := self.delay_seconds + (_RETRANSMIT_SECONDS if lost else 0):
                self.delayed_packets += 1
                await asyncio.sleep(seconds)
            while self.silent == name:
                self.delayed_packets += 1
                await asyncio.sleep(_RETRANSMIT_SECONDS / 4)
            writer.write(packet)
            await writer.drain()
        writer.close()
