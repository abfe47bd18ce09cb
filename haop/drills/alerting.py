"""`haop drill alert`: whether somebody is told when something breaks, and how soon."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime

from haop.cluster import Cluster
from haop.drills.provocations import Provocation
from haop.drills.verdict import Word
from haop.errors import DeadlineExceeded, HaopError, NoPrimary
from haop.model.config.sections import ADDRESSES
from haop.monitoring import prometheus
from haop.monitoring.config import Monitoring
from haop.operations import status
from haop.project import intent
from haop.project.audit import audited
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until

# From the fault, or its end, to the message: two intervals of Prometheus, and what Alertmanager waits.
_SLACK_SECONDS = 45.0
_START_SECONDS = 20.0
_OVER_SECONDS = 150.0  # the end of an alert waits for Alertmanager's next round


@dataclass(frozen=True, slots=True, kw_only=True)
class Told:
    """A message that the monitoring has sent, or tried to."""

    at: datetime
    receivers: Mapping[str, bool]  # each address without its secrets, and whether it accepted the message


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """What a drill of one alert has measured. Seconds after the fault, and after its end."""

    alert: str
    word: Word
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
    finding = status.disturbance(cluster, assessment)
    if finding or not assessment.status.primary:
        reason, hint = (finding.message, finding.hint) if finding else (str(assessment.health), None)
        raise NoPrimary(f"drill not started: {reason}", hint=hint or "haop status")


def document(result: Result) -> dict[str, object]:
    """The result as JSON."""
    return asdict(result)


def drill(cluster: Cluster, provocation: Provocation, progress: Progress) -> Result:
    """Break something until its alert arrives, repair it, and wait for the end of the alert."""
    name, alert = provocation.name, provocation.alert
    with suppress(DeadlineExceeded):  # after `haop up` both may just be starting
        wait_until(lambda: not _blindness(cluster), deadline=_START_SECONDS, waiting_for="Prometheus")
    if blind := _blindness(cluster):
        return Result(alert=name, word=Word.INCONCLUSIVE, reason=blind)
    try:  # the last drill may have ended a moment ago
        wait_until(lambda: not _fires(cluster, alert), deadline=_SLACK_SECONDS, waiting_for=f"the end of {alert}")
    except DeadlineExceeded:
        return Result(alert=name, word=Word.INCONCLUSIVE, reason=f"{alert} was there before the drill")
    with audited(cluster.project, f"drill alert {name}") as outcome:
        result = _measured(cluster, provocation, progress)
        outcome.detail = ": ".join(filter(None, (str(result.word), result.reason)))
    return result


def _measured(cluster: Cluster, provocation: Provocation, progress: Progress) -> Result:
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
    result = Result(
        alert=name,
        word=Word.MISSED if reason else Word.PASSED,
        reason=reason,
        told_seconds=(told.at - begun).total_seconds() if any(told.receivers.values()) else None,
        receivers=told.receivers,
    )
    if reason or provocation.lasts:
        return result
    with progress.step(f"{name}: wait for the message that it is over"), prometheus.drilled(cluster, "over", *alerts):
        over = _await(cluster, provocation.alert, "resolved", ended, _OVER_SECONDS)
    if not over:
        return replace(result, word=Word.MISSED, reason="nobody was told that it is over")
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
    """From the log of compose/monitoring/monitor.py."""
    for line in cluster.runtime.logs([Monitoring.name], since=since):
        if line.is_decision:
            with suppress(ValueError):  # it says other things, too
                sent = json.loads(line.message.partition("\n")[0].removeprefix("haop: "))
                if (sent["alert"], sent["status"]) == (alert, status):
                    yield Told(at=line.at, receivers=sent["receivers"])


def _untold(cluster: Cluster, provocation: Provocation) -> Result:
    """Why no message was even tried."""
    name = provocation.name
    if name != prometheus.GUARD_ABSENT and (blind := _blindness(cluster)):
        return Result(alert=name, word=Word.INCONCLUSIVE, reason=blind)
    if _fires(cluster, provocation.alert):
        reason = f"Prometheus has noticed it, but Alertmanager sends nothing: haop logs --node {Monitoring.name}"
    else:
        reason = f"Prometheus has not noticed it within {_deadline(cluster, provocation):.0f} s"
    return Result(alert=name, word=Word.MISSED, reason=reason)


def _blindness(cluster: Cluster) -> str | None:
    """Why Prometheus can notice nothing; None if it can."""
    try:
        sees = prometheus.ask(cluster, 'up{job="haop"} == 1')
    except HaopError as error:
        return error.message
    if sees:
        return None
    hint = "the host's watcher: haop up" if cluster.engine.promotes_itself else "the guard: haop guard status"
    return f"Prometheus gets no metrics from {hint}"


def _deadline(cluster: Cluster, provocation: Provocation) -> float:
    """Seconds until the message; over several hosts the watchers measure every 30 s."""
    return provocation.patience + _SLACK_SECONDS + (30 if cluster.engine.promotes_itself else 0)


def _fires(cluster: Cluster, alert: str) -> bool:
    return alert in prometheus.firing(cluster)
