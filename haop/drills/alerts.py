"""`haop drill alert`: triggers an alert with a real fault, and measures how soon its notification is delivered."""

import itertools
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import asdict, dataclass, field, replace

from haop.addons.pooler.config import Pooler
from haop.clients.postgres.connection import Unanswered, connected, open_session
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import guard_hold, intent
from haop.core.project.audit import audited
from haop.core.state.records.operations import ALERT_DRILL
from haop.drills import queries
from haop.drills.measure import Result
from haop.errors import ConnectionFailed, DeadlineExceeded, NoPrimary, Refused
from haop.model.config.sections import NOTIFY_URLS, max_connections
from haop.model.config.spec import Durability
from haop.model.config.table import did_you_mean
from haop.monitoring import channel, messages
from haop.monitoring.alerts import BY_NAME
from haop.monitoring.channel import Delivery
from haop.monitoring.config import service_name
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import defer_signals
from haop.system.progress import Progress
from haop.system.waiting import repeat_in_background, wait_until

_DEADLOCKS = 12
_FREE_SHARE = 0.03  # share of max_connections, so that the application can still connect

# From the start or end of a fault to its notification, without the alert's own delay: a sample of the counters, and a
# refresh of the slow checks.
_SLACK_SECONDS = 150.0


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertDrill:
    """An alert, and the fault that triggers it."""

    name: str
    alert: str  # in `haop.monitoring.alerts`
    also: tuple[str, ...] = ()  # other alerts that the same fault may cause
    does: str
    fault: Callable[[Cluster], AbstractContextManager[None]]
    harmless: bool = False  # nothing has to be repaired if haop is killed
    lasts: str | None = None  # how long the alert keeps firing, if it outlasts the fault


@contextmanager
def _without_primary(cluster: Cluster) -> Iterator[None]:
    primary = _primary(cluster)
    with guard_hold.hold(cluster.project, "drill alert"), _frozen(cluster, primary):
        yield


@contextmanager
def _without_standby(cluster: Cluster) -> Iterator[None]:
    primary = _primary(cluster)
    with _frozen(cluster, next(node.name for node in cluster.project.spec.nodes if node.name != primary)):
        yield


@contextmanager
def _without_standbys(cluster: Cluster) -> Iterator[None]:
    primary = _primary(cluster)
    with ExitStack() as stack:
        for node in cluster.project.spec.nodes:
            if node.name != primary:
                stack.enter_context(_frozen(cluster, node.name))
        yield


@contextmanager
def _frozen(cluster: Cluster, node: str) -> Iterator[None]:
    try:
        with defer_signals():  # Docker completes a request even if its client has exited
            cluster.runtime.pause(node)
        yield
    finally:
        cluster.runtime.resume(node)


@contextmanager
def _connections_exhausted(cluster: Cluster) -> Iterator[None]:
    endpoint, accounts = cluster.runtime.endpoint(_primary(cluster)), cluster.accounts
    left = max(1, int(_FREE_SHARE * max_connections(cluster.project.spec.parameters)))

    def take() -> None:
        with suppress(ConnectionFailed):  # other clients took the slots first
            for _ in range((queries.free_connections(endpoint, accounts.admin) or 0) - left):
                stack.enter_context(open_session(endpoint, accounts.application, name="haop drill"))

    with ExitStack() as stack:
        take()
        with repeat_in_background(take, itertools.repeat(1.0), name="connections"):  # also take slots that become free
            yield


@contextmanager
def _deadlocked(cluster: Cluster) -> Iterator[None]:
    """Deadlock pairs of sessions; PostgreSQL aborts one transaction of each pair."""
    endpoint, login = cluster.runtime.endpoint(_primary(cluster)), cluster.accounts.application

    def lock(first: int, second: int, barrier: threading.Barrier) -> None:
        with (
            suppress(Unanswered, threading.BrokenBarrierError),
            connected(endpoint, login) as connection,
            connection.transaction(),
        ):
            connection.execute("SELECT pg_advisory_xact_lock(hashtext('deadlock'), %s)", [first])
            barrier.wait()
            connection.execute("SELECT pg_advisory_xact_lock(hashtext('deadlock'), %s)", [second])

    for pair in range(0, 2 * _DEADLOCKS, 2):
        barrier = threading.Barrier(2, timeout=10)
        sessions = [
            threading.Thread(target=lock, args=(*order, barrier)) for order in ((pair, pair + 1), (pair + 1, pair))
        ]
        for session in sessions:
            session.start()
        for session in sessions:
            session.join()
    yield


def _primary(cluster: Cluster) -> str:
    found = cluster.engine.observe().primary
    if not found:
        raise Refused("there is no primary", hint="haop status")
    return found.name


TEST = AlertDrill(
    name="test",
    alert="HaopAlertTest",
    does="breaks nothing",
    harmless=True,
    fault=lambda _: nullcontext(),
)
ALERT_DRILLS = (
    AlertDrill(
        name="no-primary",
        alert="HaopNoPrimary",
        fault=_without_primary,
        does="freezes the primary, and keeps the guard from replacing it",
    ),
    AlertDrill(
        name="guard-absent",
        alert="HaopGuardAbsent",
        harmless=True,
        fault=lambda _: nullcontext(),
        does="lets the notifier get no metrics; the guard keeps running",
    ),
    AlertDrill(
        name="standby-not-streaming",
        alert="HaopStandbyNotStreaming",
        fault=_without_standby,
        does="freezes a standby",
        also=("HaopSyncDegraded",),
    ),
    AlertDrill(
        name="sync-degraded",
        alert="HaopSyncDegraded",
        fault=_without_standbys,
        does="freezes all standbys",
        also=("HaopStandbyNotStreaming",),
    ),
    AlertDrill(
        name="connections-full",
        alert="HaopConnectionsFull",
        fault=_connections_exhausted,
        does="takes almost all connections of the primary",
    ),
    AlertDrill(
        name="deadlocks",
        alert="HaopDeadlocks",
        fault=_deadlocked,
        lasts="an hour",
        does=f"lets {2 * _DEADLOCKS} sessions wait for each other in pairs",
    ),
    AlertDrill(
        name="pooler-refused",
        alert="HaopPoolerRefused",
        does="freezes the pooler",
        fault=lambda cluster: _frozen(cluster, Pooler.name),
    ),
)


def supported(cluster: Cluster) -> tuple[AlertDrill, ...]:
    """The alert drills that this cluster supports."""
    spec = cluster.project.spec
    unsupported = {
        "sync-degraded": spec.durability is not Durability.SYNC,
        "no-primary": not cluster.deployment.has_guard,
        "guard-absent": not service_name(spec),
        "pooler-refused": Pooler.name not in spec.sidecars,
    }
    return tuple(each for each in ALERT_DRILLS if not unsupported.get(each.name))


def find(cluster: Cluster, name: str) -> AlertDrill:
    """The alert drill with that name.

    Raises:
        Refused: the name is unknown, or this cluster does not support the drill.
    """
    known = {each.name: each for each in supported(cluster)}
    if name not in known:
        raise Refused(f"no drill provokes the alert '{name}' here{did_you_mean(name, known)}", hint=", ".join(known))
    return known[name]


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertResult:
    """The result of one alert drill. The field names are the keys of `--json`."""

    alert: str
    word: Result
    reason: str | None = None  # why the drill did not pass
    told_seconds: float | None = None  # from the fault to the "firing" notification
    over_seconds: float | None = None  # from the repair to the "resolved" notification
    receivers: Mapping[str, bool] = field(default_factory=dict)


def require_steady_state(cluster: Cluster) -> None:
    """Refuse an unhealthy cluster: its alerts would be mistaken for the drill's.

    Raises:
        NoPrimary: the cluster has a problem.
    """
    assessment = status.observe(cluster)
    finding = status.blocking_finding(cluster, assessment)
    if finding or not assessment.status.primary:
        reason, hint = (finding.message, finding.hint) if finding else (str(assessment.health), None)
        raise NoPrimary(f"drill not started: {reason}", hint=hint or "haop status")


def document(result: AlertResult) -> dict[str, object]:
    return asdict(result)


def drill(cluster: Cluster, alert_drill: AlertDrill, progress: Progress) -> AlertResult:
    """Inject the fault, wait for the alert, repair the fault, and wait until the alert is resolved."""
    name, alert = alert_drill.name, alert_drill.alert
    if obstacle := channel.obstacle(cluster):
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=f"{obstacle}: haop up")
    if alert in channel.firing(cluster):
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=f"{alert} was there before the drill")
    with audited(cluster.project, f"drill alert {name}") as outcome:
        result = _test(cluster, progress) if alert_drill is TEST else _measure(cluster, alert_drill, progress)
        outcome.detail = ": ".join(filter(None, (str(result.word), result.reason)))
    return result


def _test(cluster: Cluster, progress: Progress) -> AlertResult:
    begun = SYSTEM_CLOCK.monotonic()
    with progress.step(f"{TEST.name}: {TEST.does}; wait for the message"):
        try:
            receivers = channel.send_test(cluster)
        except DeadlineExceeded as error:
            return AlertResult(alert=TEST.name, word=Result.MISSED, reason=f"{error.message}; {error.hint}")
    return _result(TEST.name, receivers, SYSTEM_CLOCK.monotonic() - begun)


def _measure(cluster: Cluster, alert_drill: AlertDrill, progress: Progress) -> AlertResult:
    name, alert, known = alert_drill.name, alert_drill.alert, channel.deliveries(cluster).keys()
    deadline, begun = BY_NAME[alert].seconds + _SLACK_SECONDS, SYSTEM_CLOCK.monotonic()
    with (
        progress.step(f"{name}: {alert_drill.does}; wait for the message"),
        channel.drilled(cluster, alert, *alert_drill.also),
        _fault_injected(cluster, alert_drill),
    ):
        sent = _await_delivery(cluster, alert, messages.FIRING, known, deadline)
        seconds = SYSTEM_CLOCK.monotonic() - begun
    if not sent:
        return AlertResult(alert=name, word=Result.MISSED, reason=f"no alert was raised within {deadline:.0f} s")
    result, ended = _result(name, sent.receivers, seconds), SYSTEM_CLOCK.monotonic()
    if result.reason or alert_drill.lasts:
        return result
    with progress.step(f"{name}: wait for the message that it is over"):
        resolved = _await_delivery(cluster, alert, messages.RESOLVED, known, _SLACK_SECONDS)
    if not resolved:
        return replace(result, word=Result.MISSED, reason="no notification that the alert is resolved")
    return replace(result, over_seconds=SYSTEM_CLOCK.monotonic() - ended)


def _result(name: str, receivers: Mapping[str, bool], seconds: float) -> AlertResult:
    missed = ", ".join(receiver for receiver, accepted in receivers.items() if not accepted)
    return AlertResult(
        alert=name,
        word=Result.MISSED if missed else Result.PASSED,
        reason=f"{missed} did not accept the message: check {NOTIFY_URLS} in .env, then haop up" if missed else None,
        told_seconds=seconds if any(receivers.values()) else None,
        receivers=receivers,
    )


@contextmanager
def _fault_injected(cluster: Cluster, alert_drill: AlertDrill) -> Iterator[None]:
    """Hold the fault while the context is open. The intent record stays only if haop is killed or the repair fails."""
    if alert_drill.harmless:
        with alert_drill.fault(cluster):
            yield
        return
    primary, stopped = cluster.engine.observe().primary, None
    intent.begin(cluster.project, f"{ALERT_DRILL} {alert_drill.name}", primary.name if primary else "")
    with alert_drill.fault(cluster):
        try:
            yield
        except BaseException as error:  # noqa: BLE001 - raised again after the repair
            stopped = error
    intent.clear(cluster.project)
    if stopped:
        raise stopped


def _await_delivery(
    cluster: Cluster, alert: str, status: str, known: Collection[str], seconds: float
) -> Delivery | None:
    """The first message of this kind that is not among the known ones."""

    def delivered() -> Delivery | None:
        new = (each for key, each in channel.deliveries(cluster).items() if key not in known)
        return next((each for each in new if (each.alert, each.status) == (alert, status)), None)

    with suppress(DeadlineExceeded):
        return wait_until(delivered, deadline=seconds, pause=0.5, waiting_for="the message")
    return None
