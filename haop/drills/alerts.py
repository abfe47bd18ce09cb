"""`haop drill alert`: triggers an alert with a real fault, and measures how soon its notification is delivered."""

import itertools
import json
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime

from haop.cluster import Cluster
from haop.drills import queries
from haop.drills.measure import Result
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, NoPrimary, Refused
from haop.model.config.sections import NOTIFY_URLS, max_connections
from haop.model.config.spec import Durability
from haop.model.config.table import nearest
from haop.monitoring import prometheus
from haop.monitoring.config import Monitoring
from haop.operations import status
from haop.pooler.config import Pooler
from haop.postgres.connection import Unanswered, connected, opened
from haop.project import guard_hold, intent
from haop.project.audit import audited
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import defer_signals
from haop.system.progress import Progress
from haop.system.waiting import meanwhile, wait_until

_DEADLOCKS = 12
_FREE_SHARE = 0.03  # share of max_connections, so that the application can still connect

# From the start or end of a fault to its notification: two Prometheus intervals plus Alertmanager's delay.
_SLACK_SECONDS = 45.0
_START_SECONDS = 20.0
_RESOLVE_SECONDS = 150.0  # Alertmanager sends "resolved" only at its next group interval


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertDrill:
    """An alert, and the fault that triggers it."""

    name: str
    alert: str  # in templates/monitoring/alerts.yml
    also: tuple[str, ...] = ()  # other alerts that the same fault may cause
    does: str
    pending_seconds: int  # how long the condition must hold before the rule fires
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
                stack.enter_context(opened(endpoint, accounts.application, name="haop drill"))

    with ExitStack() as stack:
        take()
        with meanwhile(take, itertools.repeat(1.0), name="connections"):  # also take slots that become free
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
    name=prometheus.TEST,
    alert="HaopAlertTest",
    does="breaks nothing",
    pending_seconds=0,
    harmless=True,
    fault=lambda _: nullcontext(),
)
ALERT_DRILLS = (
    AlertDrill(
        name="no-primary",
        alert="HaopNoPrimary",
        pending_seconds=15,
        fault=_without_primary,
        does="freezes the primary, and keeps the guard from replacing it",
    ),
    AlertDrill(
        name=prometheus.GUARD_ABSENT,
        alert="HaopGuardAbsent",
        pending_seconds=15,
        harmless=True,
        fault=lambda _: nullcontext(),
        does="lets Prometheus get no metrics; the guard keeps running",
    ),
    AlertDrill(
        name="standby-not-streaming",
        alert="HaopStandbyNotStreaming",
        pending_seconds=60,
        fault=_without_standby,
        does="freezes a standby",
        also=("HaopSyncDegraded",),
    ),
    AlertDrill(
        name="sync-degraded",
        alert="HaopSyncDegraded",
        pending_seconds=30,
        fault=_without_standbys,
        does="freezes all standbys",
        also=("HaopStandbyNotStreaming",),
    ),
    AlertDrill(
        name="connections-full",
        alert="HaopConnectionsFull",
        pending_seconds=60,
        fault=_connections_exhausted,
        does="takes almost all connections of the primary",
    ),
    AlertDrill(
        name="deadlocks",
        alert="HaopDeadlocks",
        pending_seconds=0,
        fault=_deadlocked,
        lasts="an hour",
        does=f"lets {2 * _DEADLOCKS} sessions wait for each other in pairs",
    ),
    AlertDrill(  # the guard tries the pooler once a minute
        name="pooler-refused",
        alert="HaopPoolerRefused",
        pending_seconds=90 + 60,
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
        raise Refused(f"no drill provokes the alert '{name}' here{nearest(name, known)}", hint=", ".join(known))
    return known[name]


@dataclass(frozen=True, slots=True, kw_only=True)
class Notification:
    """A notification that the monitoring container sent or tried to send."""

    at: datetime
    receivers: Mapping[str, bool]  # each address without its secrets, and whether it accepted the message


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
    with suppress(DeadlineExceeded):  # after `haop up`, Prometheus and its target may still be starting
        wait_until(lambda: not _scrape_problem(cluster), deadline=_START_SECONDS, waiting_for="Prometheus")
    if problem := _scrape_problem(cluster):
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=problem)
    try:  # the last drill may have ended a moment ago
        wait_until(lambda: not _is_firing(cluster, alert), deadline=_SLACK_SECONDS, waiting_for=f"the end of {alert}")
    except DeadlineExceeded:
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=f"{alert} was there before the drill")
    with audited(cluster.project, f"drill alert {name}") as outcome:
        result = _measure(cluster, alert_drill, progress)
        outcome.detail = ": ".join(filter(None, (str(result.word), result.reason)))
    return result


def _measure(cluster: Cluster, alert_drill: AlertDrill, progress: Progress) -> AlertResult:
    name, alerts, begun = alert_drill.name, (alert_drill.alert, *alert_drill.also), SYSTEM_CLOCK.now()
    with (
        progress.step(f"{name}: {alert_drill.does}; wait for the message"),
        prometheus.marked_as_drill(cluster, name, *alerts),
        _fault_injected(cluster, alert_drill),
    ):
        notification = _await_notification(cluster, alert_drill.alert, "firing", begun, _deadline(cluster, alert_drill))
        if not notification:
            return _diagnose_no_notification(cluster, alert_drill)
    ended, reason = SYSTEM_CLOCK.now(), None
    if len(notification.receivers) != len(cluster.secrets.values.get(NOTIFY_URLS, "").split()):
        reason = f"{Monitoring.name} does not have the {NOTIFY_URLS} of .env yet: haop up"
    elif missed := [receiver for receiver, received in notification.receivers.items() if not received]:
        reason = f"{', '.join(missed)} did not accept the message: check {NOTIFY_URLS} in .env, then haop up"
    result = AlertResult(
        alert=name,
        word=Result.MISSED if reason else Result.PASSED,
        reason=reason,
        told_seconds=(notification.at - begun).total_seconds() if any(notification.receivers.values()) else None,
        receivers=notification.receivers,
    )
    if reason or alert_drill.lasts:
        return result
    with (
        progress.step(f"{name}: wait for the message that it is over"),
        prometheus.marked_as_drill(cluster, "over", *alerts),
    ):
        resolved = _await_notification(cluster, alert_drill.alert, "resolved", ended, _RESOLVE_SECONDS)
    if not resolved:
        return replace(result, word=Result.MISSED, reason="no notification that the alert is resolved")
    return replace(result, over_seconds=(resolved.at - ended).total_seconds())


@contextmanager
def _fault_injected(cluster: Cluster, alert_drill: AlertDrill) -> Iterator[None]:
    """Hold the fault while the context is open. The intent record stays only if haop is killed or the repair fails."""
    if alert_drill.harmless:
        with alert_drill.fault(cluster):
            yield
        return
    primary, stopped = cluster.engine.observe().primary, None
    intent.begin(cluster.project, f"{intent.ALERT} {alert_drill.name}", primary.name if primary else "")
    with alert_drill.fault(cluster):
        try:
            yield
        except BaseException as error:  # noqa: BLE001 - raised again after the repair
            stopped = error
    intent.clear(cluster.project)
    if stopped:
        raise stopped


def _await_notification(
    cluster: Cluster, alert: str, status: str, since: datetime, seconds: float
) -> Notification | None:
    """The first delivery attempt. Retries are ignored: a receiver that rejects it would have missed a real alert."""
    with suppress(DeadlineExceeded):
        return wait_until(
            lambda: next(_notifications(cluster, alert, status, since), None),
            deadline=seconds,
            pause=0.5,
            waiting_for="the message",
        )
    return None


def _notifications(cluster: Cluster, alert: str, status: str, since: datetime) -> Iterator[Notification]:
    """The notifications that haop/agent/monitor.py has logged."""
    for line in cluster.runtime.logs([Monitoring.name], since=since):
        if line.is_decision:
            with suppress(ValueError):  # not every log line is JSON
                sent = json.loads(line.message.partition("\n")[0].removeprefix("haop: "))
                if (sent["alert"], sent["status"]) == (alert, status):
                    yield Notification(at=line.at, receivers=sent["receivers"])


def _diagnose_no_notification(cluster: Cluster, alert_drill: AlertDrill) -> AlertResult:
    """The result, with a diagnosis, if no delivery was attempted."""
    name = alert_drill.name
    if name != prometheus.GUARD_ABSENT and (problem := _scrape_problem(cluster)):
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=problem)
    if _is_firing(cluster, alert_drill.alert):
        reason = f"Prometheus has noticed it, but Alertmanager sends nothing: haop logs --node {Monitoring.name}"
    else:
        reason = f"Prometheus has not noticed it within {_deadline(cluster, alert_drill):.0f} s"
    return AlertResult(alert=name, word=Result.MISSED, reason=reason)


def _scrape_problem(cluster: Cluster) -> str | None:
    """Why Prometheus has no metrics of haop; None if the scrape succeeds."""
    try:
        targets_up = prometheus.query(cluster, 'up{job="haop"} == 1')
    except HaopError as error:
        return error.message
    if targets_up:
        return None
    hint = "the guard: haop guard status" if cluster.deployment.has_guard else "the host's watcher: haop up"
    return f"Prometheus gets no metrics from {hint}"


def _deadline(cluster: Cluster, alert_drill: AlertDrill) -> float:
    """Seconds to wait for the notification; on several hosts the watchers sample only every 30 s."""
    return alert_drill.pending_seconds + _SLACK_SECONDS + (0 if cluster.deployment.has_guard else 30)


def _is_firing(cluster: Cluster, alert: str) -> bool:
    return alert in prometheus.firing(cluster)
