"""The guard's probes, one thread each: persistent and new connections to each node, exits, stopped processes.

Another thread per node keeps a spare session ready for its promotion. No thread exits before the guard does: after an
error it reports the problem and restarts.
"""

import json
import logging
import select
import threading
import time
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Self

import psycopg
from psycopg import pq

from haop.clients.postgres.connection import (
    BoundedConnection,
    Unanswered,
    classify_sqlstate,
    open_session,
    query,
    statement_failure,
)
from haop.clients.postgres.observe import require_node
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.guard.observations import Answer, ClientAccepted, Miss, Observation, SecondRouteFailed
from haop.guard.problems import Problems, describe_error, run_supervised
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import NoAnswer

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from haop.model.service import Exit

_LOG = logging.getLogger(__name__)
_PROBE_SECONDS = 0.5
_CONNECT_SECONDS = 5.0
_STOPS_SECONDS = 0.1  # between two checks for stopped processes of a primary
_SUSPENDED_SECONDS = 0.5
# A server that has just failed may be back in a moment, so it is polled quickly at first, and slowly later.
_FAST_RETRY_SECONDS, _FAST_RETRY_WINDOW_SECONDS = 0.1, 10.0
_RETRY_SECONDS = 1.0
_RUNTIME_SECONDS = 10.0  # between two checks of a runtime that works


class Probes:
    """The probe threads. Each observation wakes the guard, except an unchanged answer of a healthy server."""

    def __init__(self, cluster: Cluster, until: threading.Event, problems: Problems) -> None:
        self._observed: deque[Observation] = deque()
        # Not a SimpleQueue: its get() can wait for ever if a signal interrupts it after the timeout, as in a guard that
        # was suspended (SIGSTOP) and then gets SIGTERM.
        self._wakeup = threading.Event()
        self._reasons: dict[tuple[str, float], str] = {}  # exit reasons that arrived after their exit event
        self.sync_state: dict[str, str] = {}  # per primary: its synchronous and streaming standbys; only compared
        self._progress: dict[str, FlushProgress] = {}  # per primary
        self.runtime_problem: str | None = None  # why the guard could not fence or start a node
        self._answered = 0.0  # when any server last answered
        self._problems = problems
        self._cluster = cluster
        self._until = until
        self._primaries: set[str] = set()
        self._standbys: set[str] = set()  # standbys that answered the last probe
        self._standby_changed: dict[str, threading.Event] = {}
        self._second_route: dict[str, threading.Thread] = {}  # the last attempt for each node
        self._blocked: set[str] = set()  # nodes that have just answered only by the second route

    def drain(self, seconds: float) -> Iterator[Observation]:
        """Yield the queued observations in order, after waiting up to `seconds` for one that wakes the guard."""
        self._wakeup.wait(seconds)
        self._wakeup.clear()
        while self._observed:
            yield self._observed.popleft()

    def wake(self) -> None:
        """Make the next `drain` return at once."""
        self._wakeup.set()

    def unconfirmed_seconds(self, primary: str) -> Mapping[str, float]:
        """Return for each standby the seconds for which it has not confirmed the WAL of `primary`."""
        return self._progress[primary].unconfirmed_seconds if primary in self._progress else {}

    def reason(self, event: Exit) -> str:
        """Return the latest reason that the runtime has reported for this exit."""
        return self._reasons.get((event.service, event.at), event.how)

    def start(self) -> None:
        """Start the threads. They exit soon after the event is set; the process need not join them."""
        names = [node.name for node in self._cluster.project.spec.nodes]
        threads: dict[str, Callable[[], None]] = {
            "exit events": partial(self._watch_exits, names),
            "stopped processes": self._watch_stops,
            "runtime": partial(self._watch_runtime, names),
        }
        for name in names:
            self._standby_changed[name] = threading.Event()
            threads |= {
                f"probes of {name}": partial(self._poll, name),
                f"connections to {name}": partial(self._connect, name),
                f"session on {name}": partial(self._keep_spare_session, name),
            }
        for thread, work in threads.items():
            run_supervised(thread, work, self._until, self._problems)

    def ask_by_second_route(self, name: str) -> None:
        """Start probing a node by the second route, unless such a probe is in progress.

        Its result is an observation.
        """
        if name not in self._second_route or not self._second_route[name].is_alive():
            self._second_route[name] = threading.Thread(target=self._try_second_route, args=(name,), daemon=True)
            self._second_route[name].start()

    def _try_second_route(self, name: str) -> None:
        asked_at, problem = time.monotonic(), None
        try:
            if self._cluster.runtime.answers_by_second_route(name):
                problem = str(NoAnswer.BLOCKED)
                self._blocked.add(name)
                self._publish(Miss(name, time.monotonic(), NoAnswer.BLOCKED, problem))
            else:
                self._publish(SecondRouteFailed(name, asked_at))
        except (HaopError, OSError) as error:
            problem = describe_error(error)
        if problem and self._problems.report(f"second path to {name}", problem):
            _LOG.warning("%s does not answer, and is not replaced: %s", name, problem)
        self._until.wait(_PROBE_SECONDS)

    def _watch_exits(self, names: list[str]) -> None:
        while not self._until.is_set():
            try:
                for event in self._cluster.runtime.exits(names, self._until):
                    if event.already_reported:
                        self._reasons[event.service, event.at] = event.how
                    else:
                        self._publish(event)
            except HaopError as error:  # Docker may be restarting
                self._problems.report("runtime", error.message)
                self._until.wait(_RETRY_SECONDS)

    def _watch_runtime(self, names: list[str]) -> None:
        """Detect a wrong or unreachable Docker daemon, which nothing else reveals while all servers answer.

        A problem counts when it is found twice in a row: the nodes may have started or stopped between two checks.
        """
        problem: str | None = None
        checked = False  # while a server answered
        while not self._until.wait(_RETRY_SECONDS if problem or not checked else _RUNTIME_SECONDS):
            checked = bool(self._answered)
            before, problem = problem, self._check_runtime(names)
            self.runtime_problem = problem if before else None
            if self.runtime_problem:
                self._problems.report("runtime of the nodes", self.runtime_problem)
            else:
                self._problems.clear("runtime of the nodes")

    def _check_runtime(self, names: list[str]) -> str | None:
        runtime = self._cluster.runtime
        answering = time.monotonic() - self._answered < 2 * _PROBE_SECONDS
        try:
            if not self._cluster.deployment.in_containers:
                runtime.psql()  # fails without PostgreSQL's programs
            running = any(runtime.state(name).state in {State.RUNNING, State.PAUSED} for name in names)
        except (HaopError, OSError) as error:
            return describe_error(error)
        if running or not answering:
            return None
        where = "the guard's Docker" if self._cluster.deployment.in_containers else "the project's folder"
        return f"the servers answer, but {where} has no running node"

    def _watch_stops(self) -> None:
        """Detect a primary whose processes are all stopped: `guard.stopped_after` then applies, not missed probes."""
        stopped: dict[str, float] = {}  # for how many seconds
        limit = self._cluster.project.spec.guard.stopped_after_seconds
        now, pause = time.monotonic(), _STOPS_SECONDS
        while not self._until.is_set():
            time.sleep(pause)  # cheaper than a wait for the event
            before, now = now, time.monotonic()
            if now - before > _SUSPENDED_SECONDS:
                continue  # the guard was stopped too: the whole machine was suspended
            frozen = filter(self._cluster.runtime.frozen, tuple(self._primaries))
            stopped = {name: stopped[name] + now - before if name in stopped else 0.0 for name in frozen}
            for name, seconds in stopped.items():
                kind = NoAnswer.STOPPED if seconds >= limit else NoAnswer.PAUSED
                self._publish(Miss(name, now, kind, f"{kind} for {seconds:.1f} s"))
            pause = min([_STOPS_SECONDS, *(limit - seconds for seconds in stopped.values() if seconds < limit)])

    def _poll(self, name: str) -> None:
        answered, state, is_reopened = time.monotonic(), None, False
        with ProbeConnection(self._cluster, name) as server:
            while not self._until.is_set():
                try:
                    result = server.probe(_PROBE_SECONDS)
                except Unanswered as error:
                    self._missed(name, error.kind, error.message)
                    quickly = (
                        error.kind is not NoAnswer.DENIED and time.monotonic() - answered < _FAST_RETRY_WINDOW_SECONDS
                    )
                    self._until.wait(_FAST_RETRY_SECONDS if quickly else _RETRY_SECONDS)
                    continue
                if result is None:
                    kind = NoAnswer.HUNG if is_reopened else NoAnswer.SILENT  # a new login shows that the port works
                    if name in self._blocked and not is_reopened:  # a firewall may have cut this connection for good
                        server.close()
                        is_reopened = True
                    self._missed(name, kind, str(kind))
                    continue
                is_reopened = False
                self._blocked.discard(name)
                self._problems.clear(name)
                standby = result.role is Role.STANDBY
                (self._primaries.discard if standby else self._primaries.add)(name)
                self._note_standby(name, answers=standby)
                self.sync_state[name] = result.sync_state
                if result.flushed:
                    progress = self._progress.get(name)
                    self._progress[name] = advance(progress, time.monotonic(), result.flushed, result.receivers)
                receiving, receivers = standby and result.timeline > 0, frozenset(result.receivers)
                answered, before, state = time.monotonic(), state, (result.role, result.timeline, receivers)
                self._answered = answered
                answer = Answer(name, answered, result.role, result.timeline, receiving, receivers, result.flushed)
                self._publish(answer, wake=state != before)
                self._until.wait(_PROBE_SECONDS)

    def _missed(self, name: str, kind: NoAnswer, why: str) -> None:
        self._note_standby(name, answers=False)
        self._problems.report(name, why)
        self._publish(Miss(name, time.monotonic(), kind, why))

    def _publish(self, observation: Observation, *, wake: bool = True) -> None:
        self._observed.append(observation)
        if wake:
            self._wakeup.set()

    def _note_standby(self, name: str, *, answers: bool) -> None:
        if answers != (name in self._standbys):
            (self._standbys.add if answers else self._standbys.discard)(name)
            self._standby_changed[name].set()

    def _keep_spare_session(self, name: str) -> None:
        """Keep a spare session on a standby. Close it after a missed probe: a hung session would block a failover."""
        operations, changed = self._cluster.engine.guard_operations, self._standby_changed[name]
        assert operations
        while not self._until.is_set():
            operations.keep_spare_session(name, candidate=name in self._standbys)
            changed.wait(_CONNECT_SECONDS)
            changed.clear()
        operations.keep_spare_session(name, candidate=False)

    def _connect(self, name: str) -> None:
        """Probe with new connections; only a primary, because a standby that refuses them is no reason to act.

        Each probe is a whole login, because new sessions may hang only after their authentication.
        """
        pause = _CONNECT_SECONDS
        while not self._until.wait(pause):
            if name not in self._primaries:
                continue
            try:
                try_connect(self._cluster, name)
            except Unanswered as error:
                pause = _RETRY_SECONDS
                self._publish(Miss(name, time.monotonic(), error.kind, error.message, new_client=True))
            else:
                pause = _CONNECT_SECONDS
                self._publish(ClientAccepted(name, time.monotonic()), wake=False)


@dataclass(frozen=True, slots=True)
class FlushProgress:
    """Flush positions of a primary and of the standbys that receive from it, as the primary reported them."""

    at: float  # monotonic seconds
    flushed: Lsn  # by the primary
    standby_flushed: Mapping[str, Lsn] = field(default_factory=dict)
    kept_up_at: Mapping[str, float] = field(default_factory=dict)  # when each standby was last seen to keep up

    @property
    def unconfirmed_seconds(self) -> Mapping[str, float]:
        """Per standby, the seconds for which it had not kept up at the last report."""
        return {name: self.at - kept_up for name, kept_up in self.kept_up_at.items()}


def advance(before: FlushProgress | None, at: float, flushed: Lsn, standby_flushed: Mapping[str, Lsn]) -> FlushProgress:
    """Return the progress after one more report.

    A standby keeps up if it has flushed what the primary had at the last report, or more than it had itself at that
    time. A stopped WAL sender, or a cut network, still looks like streaming for a while, and does neither.

    >>> first = advance(None, 0.0, Lsn(10), {"db2": Lsn(10), "db3": Lsn(5)})
    >>> later = advance(first, 0.5, Lsn(20), {"db2": Lsn(10), "db3": Lsn(6)})
    >>> later.unconfirmed_seconds, advance(later, 1.0, Lsn(20), {"db2": Lsn(10)}).unconfirmed_seconds
    ({'db2': 0.0, 'db3': 0.0}, {'db2': 0.5, 'db3': 0.5})
    """
    if before is None or flushed < before.flushed:  # the primary was restarted
        return FlushProgress(at, flushed, standby_flushed, dict.fromkeys(standby_flushed, at))
    kept_up_at = dict(before.kept_up_at)
    for name, lsn in standby_flushed.items():
        if name not in kept_up_at or lsn >= before.flushed or lsn > before.standby_flushed.get(name, lsn):
            kept_up_at[name] = at
    return FlushProgress(at, flushed, standby_flushed, kept_up_at)


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The answer of a running server to a probe."""

    role: Role
    timeline: int  # of a standby: the timeline that it streams; 0 if it does not stream
    sync_state: str  # of a primary: synchronous standbys and streams; only to detect changes
    receivers: Mapping[str, Lsn] = field(default_factory=dict)  # of a primary: the flush position of each receiver
    flushed: Lsn | None = None  # of a primary: its own flush position


class ProbeConnection:
    """A persistent connection for repeated probes. A late answer is still accepted: a slow server is not down."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self._spec, self._name = cluster.project.spec, name
        self._runtime = cluster.runtime
        self._login = cluster.accounts.admin
        self._connection: BoundedConnection | None = None
        self._waiting = False
        self._statement = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection; a pending answer is dropped."""
        if self._connection is not None:
            self._connection.close()
        self._connection, self._waiting = None, False

    def probe(self, seconds: float) -> ProbeResult | None:
        """Send a probe, unless one is pending, and wait up to `seconds` for the result; None if it is still pending.

        Raises:
            Unanswered: the connection failed; the next call opens a new one.
        """
        try:
            if self._connection is None:
                self._connection = open_session(self._runtime.endpoint(self._name), self._login, name="haop guard")
                require_node(self._connection, self._spec, self._name)
                self._statement = f"PREPARE pulse AS {query('guard/pulse')}; EXECUTE pulse".encode()
            if not self._waiting:
                self._connection.pgconn.send_query(self._statement)
                self._statement, self._waiting = b"EXECUTE pulse", True  # planned once: that is most of the cost
            if not _arrived(self._connection.pgconn, seconds):
                return None
            answers = [*iter(self._connection.pgconn.get_result, None)]
            self._waiting = False
            return _probe_result(next((each for each in answers if each.status != pq.ExecStatus.COMMAND_OK), None))
        except psycopg.Error as error:
            self.close()
            raise statement_failure(error) from error
        except Unanswered:
            self.close()
            raise


def try_connect(cluster: Cluster, name: str) -> None:
    """Connect like a new client, run a query and disconnect.

    Raises:
        Unanswered: the server refused the connection or did not answer.
    """
    with open_session(cluster.runtime.endpoint(name), cluster.accounts.admin, name="haop guard") as connection:
        try:
            require_node(connection, cluster.project.spec, name)
            connection.execute("SELECT 1")
        except psycopg.Error as error:
            raise statement_failure(error) from error


def _arrived(connection: pq.abc.PGconn, seconds: float) -> bool:
    """Return whether the complete result arrives within `seconds`."""
    poller, deadline = select.poll(), time.monotonic() + seconds
    poller.register(connection.socket, select.POLLIN)
    while poller.poll(max(0.0, deadline - time.monotonic()) * 1000):
        connection.consume_input()
        if not connection.is_busy():
            return True
    return False


def _probe_result(found: pq.abc.PGresult | None) -> ProbeResult:
    if found is None or found.status != pq.ExecStatus.TUPLES_OK:
        state = found.error_field(pq.DiagnosticField.SQLSTATE) if found else None
        message = found.error_message.decode(errors="replace").strip() if found else "no error message"
        code = state.decode() if state else None
        raise Unanswered(classify_sqlstate(code), message, code)
    return _parse_row(*((found.get_value(0, column) or b"").decode(errors="replace") for column in range(5)))


@lru_cache(maxsize=8)  # an idle server returns the same row every time
def _parse_row(recovering: str, timeline: str, sync_state: str, receivers: str, flushed: str) -> ProbeResult:
    role = Role.STANDBY if recovering == "t" else Role.PRIMARY
    reached = {name: Lsn.parse(lsn) for name, lsn in json.loads(receivers or "{}").items()}
    return ProbeResult(role, int(timeline or 0), sync_state, reached, Lsn.parse(flushed) if flushed else None)
