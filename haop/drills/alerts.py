"""`haop drill alert`: whether somebody is told when something breaks, and how soon."""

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
from haop.model.config.sections import ADDRESSES, max_connections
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
_LEFT_FREE = 0.03  # of the connections: the application still gets one

# From the fault, or its end, to the message: two intervals of Prometheus, and what Alertmanager waits.
_SLACK_SECONDS = 45.0
_START_SECONDS = 20.0
_OVER_SECONDS = 150.0  # the end of an alert waits for Alertmanager's next round


@dataclass(frozen=True, slots=True, kw_only=True)
class Provocation:
    """An alert, and how a cluster is broken until it comes."""

    name: str
    alert: str  # in templates/monitoring/alerts.yml
    also: tuple[str, ...] = ()  # other alerts that the same fault may cause
    does: str
    patience: int  # seconds that its rule waits
    broken: Callable[[Cluster], AbstractContextManager[None]]
    harmless: bool = False  # nothing has to be repaired if haop is killed
    lasts: str | None = None  # how long the alert goes on, if that is long after the fault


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
    with ExitStack() as until:
        for node in cluster.project.spec.nodes:
            if node.name != primary:
                until.enter_context(_frozen(cluster, node.name))
        yield


@contextmanager
def _frozen(cluster: Cluster, node: str) -> Iterator[None]:
    try:
        with defer_signals():  # Docker completes a request also without its client
            cluster.runtime.pause(node)
        yield
    finally:
        cluster.runtime.resume(node)


@contextmanager
def _crowded(cluster: Cluster) -> Iterator[None]:
    endpoint, accounts = cluster.runtime.endpoint(_primary(cluster)), cluster.accounts
    left = max(1, int(_LEFT_FREE * max_connections(cluster.project.spec.parameters)))

    def take() -> None:
        with suppress(ConnectionFailed):  # clients were faster
            for _ in range((queries.free_connections(endpoint, accounts.admin) or 0) - left):
                until.enter_context(opened(endpoint, accounts.application, name="haop drill"))

    with ExitStack() as until:
        take()
        with meanwhile(take, itertools.repeat(1.0), name="connections"):  # also what clients close
            yield


@contextmanager
def _deadlocked(cluster: Cluster) -> Iterator[None]:
    """Pairs of sessions that wait for each other; PostgreSQL ends one of each."""
    endpoint, login = cluster.runtime.endpoint(_primary(cluster)), cluster.accounts.application

    def lock(first: int, second: int, both: threading.Barrier) -> None:
        with suppress(Unanswered, threading.BrokenBarrierError), connected(endpoint, login) as link, link.transaction():
            link.execute("SELECT pg_advisory_xact_lock(hashtext('deadlock'), %s)", [first])
            both.wait()
            link.execute("SELECT pg_advisory_xact_lock(hashtext('deadlock'), %s)", [second])

    for pair in range(0, 2 * _DEADLOCKS, 2):
        both = threading.Barrier(2, timeout=10)
        sessions = [
            threading.Thread(target=lock, args=(*order, both)) for order in ((pair, pair + 1), (pair + 1, pair))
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


TEST = Provocation(
    name=prometheus.TEST,
    alert="HaopAlertTest",
    does="breaks nothing",
    patience=0,
    harmless=True,
    broken=lambda _: nullcontext(),
)
PROVOCATIONS = (
    Provocation(
        name="no-primary",
        alert="HaopNoPrimary",
        patience=15,
        broken=_without_primary,
        does="freezes the primary, and keeps the guard from replacing it",
    ),
    Provocation(
        name=prometheus.GUARD_ABSENT,
        alert="HaopGuardAbsent",
        patience=15,
        harmless=True,
        broken=lambda _: nullcontext(),
        does="lets Prometheus get no metrics; the guard goes on watching",
    ),
    Provocation(
        name="standby-not-streaming",
        alert="HaopStandbyNotStreaming",
        patience=60,
        broken=_without_standby,
        does="freezes a standby",
        also=("HaopSyncDegraded",),
    ),
    Provocation(
        name="sync-degraded",
        alert="HaopSyncDegraded",
        patience=30,
        broken=_without_standbys,
        does="freezes all standbys",
        also=("HaopStandbyNotStreaming",),
    ),
    Provocation(
        name="connections-full",
        alert="HaopConnectionsFull",
        patience=60,
        broken=_crowded,
        does="takes almost all connections of the primary",
    ),
    Provocation(
        name="deadlocks",
        alert="HaopDeadlocks",
        patience=0,
        broken=_deadlocked,
        lasts="an hour",
        does=f"lets {2 * _DEADLOCKS} sessions wait for each other in pairs",
    ),
    Provocation(  # the guard tries the pooler once a minute
        name="pooler-refused",
        alert="HaopPoolerRefused",
        patience=90 + 60,
        does="freezes the pooler",
        broken=lambda cluster: _frozen(cluster, Pooler.name),
    ),
)


def possible(cluster: Cluster) -> tuple[Provocation, ...]:
    """Those that this cluster can have."""
    spec = cluster.project.spec
    never = {
        "sync-degraded": spec.durability is not Durability.SYNC,
        "no-primary": not cluster.deployment.has_guard,
        "pooler-refused": Pooler.name not in spec.sidecars,
    }
    return tuple(each for each in PROVOCATIONS if not never.get(each.name))


def find(cluster: Cluster, name: str) -> Provocation:
    """The one with that name.

    Raises:
        Refused: there is none, or this cluster cannot have it.
    """
    known = {each.name: each for each in possible(cluster)}
    if name not in known:
        raise Refused(f"no drill provokes the alert '{name}' here{nearest(name, known)}", hint=", ".join(known))
    return known[name]


@dataclass(frozen=True, slots=True, kw_only=True)
class Told:
    """A message that the monitoring has sent, or tried to."""

    at: datetime
    receivers: Mapping[str, bool]  # each address without its secrets, and whether it accepted the message


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertResult:
    """What a drill of one alert has measured. Seconds after the fault, and after its end."""

    alert: str
    word: Result
    reason: str | None = None  # if it has not passed
    told_seconds: float | None = None
    over_seconds: float | None = None
    receivers: Mapping[str, bool] = field(default_factory=dict)


def require_steady_state(cluster: Cluster) -> None:
    """Refuse a cluster with other problems: their alerts would be taken for those of the drill.

    Raises:
        NoPrimary: it has one.
    """
    assessment = status.observe(cluster)
    finding = status.blocking_finding(cluster, assessment)
    if finding or not assessment.status.primary:
        reason, hint = (finding.message, finding.hint) if finding else (str(assessment.health), None)
        raise NoPrimary(f"drill not started: {reason}", hint=hint or "haop status")


def document(result: AlertResult) -> dict[str, object]:
    """The result as JSON."""
    return asdict(result)


def drill(cluster: Cluster, provocation: Provocation, progress: Progress) -> AlertResult:
    """Break something until its alert arrives, repair it, and wait for the end of the alert."""
    name, alert = provocation.name, provocation.alert
    with suppress(DeadlineExceeded):  # after `haop up` both may just be starting
        wait_until(lambda: not _blindness(cluster), deadline=_START_SECONDS, waiting_for="Prometheus")
    if blind := _blindness(cluster):
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=blind)
    try:  # the last drill may have ended a moment ago
        wait_until(lambda: not _fires(cluster, alert), deadline=_SLACK_SECONDS, waiting_for=f"the end of {alert}")
    except DeadlineExceeded:
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=f"{alert} was there before the drill")
    with audited(cluster.project, f"drill alert {name}") as outcome:
        result = _measured(cluster, provocation, progress)
        outcome.detail = ": ".join(filter(None, (str(result.word), result.reason)))
    return result


def _measured(cluster: Cluster, provocation: Provocation, progress: Progress) -> AlertResult:
    name, alerts, begun = provocation.name, (provocation.alert, *provocation.also), SYSTEM_CLOCK.now()
    with (
        progress.step(f"{name}: {provocation.does}; wait for the message"),
        prometheus.drilled(cluster, name, *alerts),
        _broken(cluster, provocation),
    ):
        told = _await(cluster, provocation.alert, "firing", begun, _deadline(cluster, provocation))
        if not told:
            return _untold(cluster, provocation)
    ended, reason = SYSTEM_CLOCK.now(), None
    if len(told.receivers) != len(cluster.secrets.values.get(ADDRESSES, "").split()):
        reason = f"{Monitoring.name} does not have the {ADDRESSES} of .env yet: haop up"
    elif missed := [receiver for receiver, received in told.receivers.items() if not received]:
        reason = f"{', '.join(missed)} did not accept the message: check {ADDRESSES} in .env, then haop up"
    result = AlertResult(
        alert=name,
        word=Result.MISSED if reason else Result.PASSED,
        reason=reason,
        told_seconds=(told.at - begun).total_seconds() if any(told.receivers.values()) else None,
        receivers=told.receivers,
    )
    if reason or provocation.lasts:
        return result
    with progress.step(f"{name}: wait for the message that it is over"), prometheus.drilled(cluster, "over", *alerts):
        over = _await(cluster, provocation.alert, "resolved", ended, _OVER_SECONDS)
    if not over:
        return replace(result, word=Result.MISSED, reason="nobody was told that it is over")
    return replace(result, over_seconds=(over.at - ended).total_seconds())


@contextmanager
def _broken(cluster: Cluster, provocation: Provocation) -> Iterator[None]:
    """Break it while the context is open. The record stays only if haop is killed, or the repair fails."""
    if provocation.harmless:
        with provocation.broken(cluster):
            yield
        return
    primary, stopped = cluster.engine.observe().primary, None
    intent.begin(cluster.project, f"{intent.ALERT} {provocation.name}", primary.name if primary else "")
    with provocation.broken(cluster):
        try:
            yield
        except BaseException as error:  # noqa: BLE001 - raised again once all is repaired
            stopped = error
    intent.clear(cluster.project)
    if stopped:
        raise stopped


def _await(cluster: Cluster, alert: str, status: str, since: datetime, seconds: float) -> Told | None:
    """The first message: whoever refuses it in a drill would have missed a real one."""
    with suppress(DeadlineExceeded):
        return wait_until(
            lambda: next(_messages(cluster, alert, status, since), None),
            deadline=seconds,
            pause=0.5,
            waiting_for="the message",
        )
    return None


def _messages(cluster: Cluster, alert: str, status: str, since: datetime) -> Iterator[Told]:
    """From the log of haop/agent/monitor.py."""
    for line in cluster.runtime.logs([Monitoring.name], since=since):
        if line.is_decision:
            with suppress(ValueError):  # it says other things, too
                sent = json.loads(line.message.partition("\n")[0].removeprefix("haop: "))
                if (sent["alert"], sent["status"]) == (alert, status):
                    yield Told(at=line.at, receivers=sent["receivers"])


def _untold(cluster: Cluster, provocation: Provocation) -> AlertResult:
    """Why no message was even tried."""
    name = provocation.name
    if name != prometheus.GUARD_ABSENT and (blind := _blindness(cluster)):
        return AlertResult(alert=name, word=Result.INCONCLUSIVE, reason=blind)
    if _fires(cluster, provocation.alert):
        reason = f"Prometheus has noticed it, but Alertmanager sends nothing: haop logs --node {Monitoring.name}"
    else:
        reason = f"Prometheus has not noticed it within {_deadline(cluster, provocation):.0f} s"
    return AlertResult(alert=name, word=Result.MISSED, reason=reason)


def _blindness(cluster: Cluster) -> str | None:
    """Why Prometheus can notice nothing; None if it can."""
    try:
        sees = prometheus.ask(cluster, 'up{job="haop"} == 1')
    except HaopError as error:
        return error.message
    if sees:
        return None
    hint = "the guard: haop guard status" if cluster.deployment.has_guard else "the host's watcher: haop up"
    return f"Prometheus gets no metrics from {hint}"


def _deadline(cluster: Cluster, provocation: Provocation) -> float:
    """Seconds until the message; over several hosts the watchers measure every 30 s."""
    return provocation.patience + _SLACK_SECONDS + (0 if cluster.deployment.has_guard else 30)


def _fires(cluster: Cluster, alert: str) -> bool:
    return alert in prometheus.firing(cluster)
