"""Over several hosts: tells a lost host, its failover and their consequences as one incident. Pure.

An incident sends at most three messages: its cause, the return of writes, and its end. A host that fails later, a
further failover, and writes that fail again are each a new incident. Lost commits are never part of one.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from haop.core.project import Event
from haop.model.finding import Finding, Severity
from haop.monitoring import messages
from haop.monitoring.alerts import COMMITS_LOST, HOST_SILENT, NO_PRIMARY, alert_of
from haop.monitoring.messages import FAILOVER_ACTION, HOST_DOWN_ACTION, Message
from haop.monitoring.observation import Observation
from haop.system.clock import scaled

_SETTLING_SECONDS = 180.0  # after a host fails or returns; a consequence that lasts longer is a problem of its own
_RECOVERY_SECONDS, _WRITES_SECONDS = 10.0, 30.0  # for which the end, and the return of writes, must be observed
_EVENT_SECONDS = 20.0  # an event waits this long for writes to work, or for the reports of the other hosts
_PATIENT_SECONDS = 60.0  # an operator who knows that writes fail loses nothing by a longer wait
_ENDPOINT_RESTART = timedelta(minutes=20)  # longer than its finding lasts
_BEFORE_THE_END = 2  # messages
# What ends in an incident that has only events.
_INTERRUPTION = Finding(code="no-primary", severity=Severity.ERROR, message="writes were interrupted")

# The findings that last as long as a host is lost, although they do not name one of its services.
_OF_CLUSTER = {"etcd-silent", "logical-consumers-wait", "no-candidate", "not-examined", "sync-unsatisfied"}
_CONSEQUENCES = _OF_CLUSTER | {
    "addon-down", "addon-unhealthy", "backup-behind", "backup-unknown", "cut-off", "endpoint-refused",
    "fence-standing", "guard-stalled", "host-service-down", "lagging", "leader-differs", "not-streaming",
    "patroni-silent", "pooler-refused", "port-blocked", "refuses-haop", "slot-inactive", "slot-missing",
    "timeline-diverged", "unreachable",
}  # fmt: skip


@dataclass(slots=True)
class _Cause:
    finding: Finding  # a silent host, or the lack of a primary
    since: datetime
    changed_at: float = 0.0  # monotonic: when it last began or ended
    is_present: bool = True
    is_told: bool = False  # else it is news whenever it is present
    was_told: bool = False  # at any time, so the end names it


def is_part(event: Event, seen: Observation) -> bool:
    """Return whether an incident tells this event, in place of a message of its own."""
    return bool(seen.hosts) and event.action in {FAILOVER_ACTION, HOST_DOWN_ACTION}


class Incident:
    """The open incident of a cluster, if any, and what its messages have said. Clocks are monotonic seconds."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        # These two outlast the incident, until `forget_losses`.
        self._possible_loss: str | None = None  # of the last failover
        self._reported_loss: str | None = None  # the message of the last finding of lost commits
        self._close()

    def _close(self) -> None:
        self._causes: dict[str | None, _Cause] = {}  # by host; None: the lack of a primary
        self._sent = 0
        self._said_writes_work = True  # or they have worked for a while since the last message
        self._told_at: datetime | None = None  # the time that the last message names
        self._settled: set[str] = set()  # the codes of `_OF_CLUSTER` that have lasted since the time to settle
        self._changed_at: float | None = None  # the last cause that began or ended, or the last event
        self._events_at: float | None = None  # the first of the events that wait
        self._writes_differ_at: float | None = None  # from the last message
        self._clear_at: float | None = None

    @property
    def is_open(self) -> bool:
        return bool(self._causes or self._sent) or self._events_at is not None

    @property
    def has_waiting_events(self) -> bool:
        """Whether the events of the last call of `observed` are still untold, and must be passed again."""
        return self._events_at is not None

    def observed(self, seen: Observation, events: Sequence[Event], now: datetime, clock: float) -> list[Message]:
        """Record an observation and the untold events for which `is_part` holds; return the message that is due."""
        self._update_causes(seen, now, clock)
        losses = (each.message for each in reversed(seen.findings) if alert_of(each) is COMMITS_LOST)
        self._reported_loss = next(losses, self._reported_loss)
        events = self._newsworthy(events)
        self._events_at = (clock if self._events_at is None else self._events_at) if events else None
        if not self.is_open:
            self._close()
            return []
        if events or self._changed_at is None:
            self._changed_at = clock
        self._update_settled(seen, clock)
        if self._has_due_cause(clock) or self._has_due_events(seen, events, clock):
            return [self._tell(seen, events, now, clock)]
        if self._have_writes_changed(seen, clock) and not events:
            if self._said_writes_work or self._sent < _BEFORE_THE_END:
                return [self._tell(seen, events, now, clock)]
            self._said_writes_work, self._writes_differ_at = True, None  # no message is left, but a new outage is news
        return self._end_if_over(seen, now, clock)

    def take_over(self, finding: Finding, since: datetime) -> None:
        """Continue a silent host, or the lack of a primary, that was notified outside of an incident."""
        self._causes[finding.node] = _Cause(finding, since, is_told=True, was_told=True)
        self._sent = self._sent or 1
        self._said_writes_work &= finding.node is not None

    def with_losses(self, seen: Observation) -> Observation:
        """Return the observation with what earlier messages have said about lost commits."""
        return replace(seen, failover_loss=self._possible_loss, reported_loss=self._reported_loss)

    def forget_losses(self) -> None:
        self._possible_loss = self._reported_loss = None

    def covers(self, finding: Finding, seen: Observation, now: datetime, clock: float) -> bool:
        """Return whether the incident's messages stand for this finding, which then sends none."""
        if not seen.hosts:
            return False
        if alert_of(finding) in {HOST_SILENT, NO_PRIMARY}:
            return True
        if finding.code == "endpoint-restarted":
            return any(each.action == HOST_DOWN_ACTION and now - each.at < _ENDPOINT_RESTART for each in seen.events)
        return self.is_open and self._explains(finding, seen, clock)

    def _explains(self, finding: Finding, seen: Observation, clock: float) -> bool:
        """Return whether the finding is a consequence of the open incident."""
        if finding.code not in _CONSEQUENCES:
            return False
        if self._is_settling(clock) or any(alert_of(each) is NO_PRIMARY for each in seen.findings):
            return True
        is_late = finding.code in _OF_CLUSTER - self._settled
        return not is_late and _is_due_to_silent_host(finding, seen)

    def _is_settling(self, clock: float) -> bool:
        return self._changed_at is None or clock - self._changed_at < scaled(_SETTLING_SECONDS)

    def _update_causes(self, seen: Observation, now: datetime, clock: float) -> None:
        found = {each.node: each for each in seen.findings if alert_of(each) in {HOST_SILENT, NO_PRIMARY}}
        for key, finding in found.items():
            self._causes.setdefault(key, _Cause(finding, now, is_present=False))
        for key, cause in [*self._causes.items()]:
            is_present = key in found or (key is None and cause.is_present and seen.primary is None)
            if is_present != cause.is_present:
                cause.is_present, cause.changed_at, self._changed_at = is_present, clock, clock
            if is_present:
                cause.finding = cause.finding if cause.is_told else found.get(key, cause.finding)
            elif not cause.was_told:
                del self._causes[key]
            elif clock - cause.changed_at >= scaled(_SETTLING_SECONDS):
                cause.is_told = False

    def _update_settled(self, seen: Observation, clock: float) -> None:
        present = _OF_CLUSTER & {each.code for each in seen.findings}
        if self._is_settling(clock):
            self._settled |= present
        elif seen.complete:
            self._settled &= present

    def _newsworthy(self, events: Sequence[Event]) -> list[Event]:
        """Drop the return of a host whose silence was told, and of a single host that was away only briefly."""
        told = {key for key, cause in self._causes.items() if cause.is_told}
        returns = [each for each in events if each.action == HOST_DOWN_ACTION and each.node not in told]
        if len(returns) == 1 and (returns[0].duration_seconds or 0) < HOST_SILENT.seconds:
            returns = []
        return [*returns, *(each for each in events if each.action != HOST_DOWN_ACTION)]

    def _has_due_cause(self, clock: float) -> bool:
        """Return whether an untold cause has lasted for the delay of its alert."""
        without_primary = NO_PRIMARY.seconds if self._said_writes_work else _PATIENT_SECONDS
        return any(
            clock - cause.changed_at >= scaled(HOST_SILENT.seconds if cause.finding.node else without_primary)
            for cause in self._untold()
        )

    def _untold(self) -> list[_Cause]:
        return [cause for cause in self._causes.values() if cause.is_present and not cause.is_told]

    def _has_due_events(self, seen: Observation, events: Sequence[Event], clock: float) -> bool:
        """Return whether to tell the events. Just after a promotion commits may still wait for a standby."""
        if self._events_at is None:
            return False
        is_settled = not messages.writes_of(seen).remedy or messages.has_lost_application(seen)
        if is_settled and all(each.action == FAILOVER_ACTION for each in events):
            return True
        return clock - self._events_at >= scaled(_EVENT_SECONDS if self._said_writes_work else _PATIENT_SECONDS)

    def _have_writes_changed(self, seen: Observation, clock: float) -> bool:
        """Return whether the last message has been wrong about writes for long enough, and no other will correct it."""
        writes = messages.writes_of(seen)
        if self._said_writes_work:
            alert = alert_of(writes.cause) if writes.cause else None
            is_ours = self._explains(writes.cause, seen, clock) if writes.cause else seen.commits_wait
            is_ours |= messages.has_lost_application(seen)
            differs, seconds = is_ours and bool(writes.remedy), alert.seconds if alert else _WRITES_SECONDS
            if seen.primary is None:
                differs, seconds = None in self._causes and self._causes[None].is_present, NO_PRIMARY.seconds
        else:
            is_lasting = any(cause.is_present for cause in self._causes.values())  # else the end will say it
            differs, seconds = not writes.remedy and is_lasting, _WRITES_SECONDS
        if not (differs and self._sent):
            self._writes_differ_at = None
        elif self._writes_differ_at is None:
            self._writes_differ_at = clock
        return self._writes_differ_at is not None and clock - self._writes_differ_at >= scaled(seconds)

    def _tell(self, seen: Observation, events: Sequence[Event], now: datetime, clock: float) -> Message:
        """Return one message with all that is untold, and remember what it says."""
        untold, writes_work = self._untold(), not messages.writes_of(seen).remedy
        is_new = bool(untold) or (self._said_writes_work and not writes_work)
        for cause in untold:
            cause.is_told = cause.was_told = True
        if (outage := self._causes.get(None)) and not outage.is_present:
            outage.is_told = False  # the message names a primary, so its loss is news again
        self._possible_loss = next((each.loss for each in reversed(events) if each.loss), self._possible_loss)
        self._sent, self._said_writes_work = 1 if is_new else self._sent + 1, writes_work
        self._events_at = self._writes_differ_at = self._clear_at = None
        begins = (now - timedelta(seconds=clock - cause.changed_at) for cause in untold)
        self._told_at = at = min((*begins, *(each.at for each in events)), default=now)
        causes = [cause.finding for cause in untold]
        return messages.of_incident(self._cluster, causes, events, self.with_losses(seen), at)

    def _end_if_over(self, seen: Observation, now: datetime, clock: float) -> list[Message]:
        """Close the incident once its causes and their consequences are gone, or the time to settle is over."""
        left = next((each for each in seen.findings if each.code in _CONSEQUENCES and alert_of(each)), None)
        is_active = self.has_waiting_events or any(cause.is_present for cause in self._causes.values())
        if is_active or left or not seen.complete or messages.writes_of(seen).remedy:
            self._clear_at = None
        elif self._clear_at is None:
            self._clear_at = clock
        is_clear = self._clear_at is not None and clock - self._clear_at >= scaled(_RECOVERY_SECONDS)
        if is_active or (self._is_settling(clock) and not is_clear):
            return []
        causes = [cause for host, cause in self._causes.items() if host] or [*self._causes.values()]
        ended = self._changed_at
        # An event leaves open only the writes that its message called failing. A lasting fault has its own alert.
        if not (causes or self._said_writes_work or messages.writes_of(seen).cause):
            causes, ended = [_Cause(_INTERRUPTION, self._told_at or now)], self._clear_at
        ended_at = now - timedelta(seconds=clock - (ended or clock))
        self._close()
        if not causes:
            return []
        finding = replace(causes[0].finding, message="; ".join(cause.finding.message for cause in causes))
        span, alert = (min(cause.since for cause in causes), ended_at), HOST_SILENT if finding.node else NO_PRIMARY
        return [messages.resolved(self._cluster, alert, finding, self.with_losses(seen), span, drill=False, left=left)]

    def document(self) -> dict[str, Any]:
        """Return what the messages have said, as JSON, for the notifier that continues the incident."""
        return {
            "causes": [
                {"finding": cause.finding.document(), "at": cause.since.isoformat(), "told": cause.is_told}
                for cause in self._causes.values()
                if cause.was_told
            ],
            "sent": self._sent,
            "told_at": self._told_at.isoformat() if self._told_at else None,
            "writes_work": self._said_writes_work,
            "loss": self._possible_loss,
            "reported_loss": self._reported_loss,
        }

    def restore(self, document: Mapping[str, Any]) -> None:
        """Load the state that the method `document` has returned.

        Raises:
            ValueError, KeyError, TypeError: the document is damaged.
        """
        for each in document["causes"]:
            finding = Finding(**{**each["finding"], "severity": Severity(each["finding"]["severity"])})
            since, is_told = datetime.fromisoformat(each["at"]), each["told"]
            self._causes[finding.node] = _Cause(finding, since, is_present=is_told, is_told=is_told, was_told=True)
        self._sent, self._said_writes_work = int(document["sent"]), document["writes_work"]
        self._told_at = datetime.fromisoformat(document["told_at"]) if document["told_at"] else None
        self._possible_loss, self._reported_loss = document["loss"], document["reported_loss"]


def _is_due_to_silent_host(finding: Finding, seen: Observation) -> bool:
    lost = messages.silent_hosts(seen)
    if finding.code == "etcd-silent" and finding.severity is Severity.ERROR:
        return len(lost) > 1  # else a further member has failed
    if finding.code == "addon-down" and finding.node == "endpoint":
        return messages.has_lost_application(seen)
    return bool(lost) and (finding.code in _OF_CLUSTER or seen.hosts.get(finding.node or "") in lost)
