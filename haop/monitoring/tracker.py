"""Turns a series of observations into messages: each event once, each lasting finding once, and its recovery. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Any

from haop.core.project import Event
from haop.model import catalogue
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.monitoring import incident, messages
from haop.monitoring.alerts import (
    BY_NAME,
    COMMITS_LOST,
    FILES_DELETED,
    GUARD_ABSENT,
    HOST_SILENT,
    NO_PRIMARY,
    NOT_STREAMING,
    OTHER,
    OTHER_DATA,
    Alert,
    alert_of,
)
from haop.monitoring.messages import Message
from haop.monitoring.observation import Observation
from haop.system.clock import scaled

DRILL_ACTION = "alert drill"  # begun, with the names of its alerts as detail; done
RECENT = timedelta(days=7)  # an observation has the events of this time
_DRILL_LASTS = timedelta(minutes=5)  # a killed drill records no end
_RECOVERY_SECONDS = 10.0  # a problem that returns within this time has not ended
_SETTLING_SECONDS = 120.0  # the same, while writes fail without an alert of their own
_FORGOTTEN_SECONDS = 120.0  # a problem that was not sent yet, and is hidden for this long, begins anew
_RETRY = timedelta(minutes=5)  # the guard repeats a failed failover within this time
_RESTART_SECONDS = 60  # for an owner who recreates a container, perhaps with initdb; no standby bridges that
_REPORTED_BY = {"offsite": "backup"}

type _Key = tuple[str, str, str | None]  # of a problem: alert, code, node


@dataclass(slots=True)
class _Problem:
    alert: Alert
    finding: Finding  # as it was notified
    since: datetime
    notified: bool = False
    drill: bool = False
    # Monotonic seconds: the wall clock may jump.
    first_seen: float = 0.0
    missing_since: float | None = None

    def is_due(self, finding: Finding, clock: float, seconds: int) -> bool:
        """Return whether to notify the finding: the problem has lasted so many seconds, or has worsened since."""
        if not self.notified:
            return clock - self.first_seen >= scaled(seconds)
        return self.has_news(finding) or _urgency(finding) > _urgency(self.finding)

    def has_news(self, finding: Finding) -> bool:
        """Return whether the finding is about other lost commits, deleted files or edits than before."""
        if self.alert is FILES_DELETED or self.alert.is_notice:
            return finding.message != self.finding.message
        return self.alert is COMMITS_LOST and finding != self.finding


class Tracker:
    """Remembers which events and problems of one cluster were notified. Events before `since` are never notified."""

    def __init__(self, cluster: str, since: datetime, *, fails_over: bool = True) -> None:
        self._fails_over = fails_over
        self._cluster = cluster
        self._since = since
        self._events: dict[str, datetime] = {}
        self._problems: dict[_Key, _Problem] = {}
        self._incident = incident.Incident(cluster)
        self._last = Observation(machine="its machine")

    def observed(self, seen: Observation, now: datetime, clock: float) -> list[Message]:
        """Record an observation, and return the messages that are due; `clock` is monotonic."""
        self._last = seen = replace(seen, unverified=self._unverified(seen))
        if GUARD_ABSENT.name in self._drilled(now)[:1]:
            return [*self._new_events(seen, now), *self.unobserved("a drill", now, clock)]
        of_incident = self._follow_incident(seen, now, clock) if seen.hosts else []
        seen = self._incident.with_losses(seen)
        due = [*of_incident, *self._new_events(seen, now), *self._changes(seen, now, clock)]
        if not (self._incident.is_open or any(each.alert is NOT_STREAMING for each in self._problems.values())):
            self._incident.forget_losses()  # the former primary is back, and would have reported a loss
        return due

    def unobserved(self, reason: str, now: datetime, clock: float) -> list[Message]:
        """Return the messages that are due when no observation can be made, which is an alert and resolves no other."""
        risk = "on one machine there is no automatic failover until then"
        if not self._fails_over:
            risk = "until then a restart of the container interrupts its backups"
        finding = Finding(
            code="guard-absent",
            severity=Severity.ERROR,
            message=f"no metrics, so the state of the cluster is unknown: {reason}",
            hint=Hint(f"haop up; {risk}", "up"),
        )
        seen = Observation(
            machine=self._last.machine,
            hosts=self._last.hosts,
            application=self._last.application,
            findings=(finding,),
        )
        return [*self._changes(self._incident.with_losses(seen), now, clock)]

    def _unverified(self, seen: Observation) -> tuple[Finding, ...]:
        """Return the earlier findings that this observation neither has nor rules out."""
        current = _raised(seen)
        hidden = (it for key, it in self._problems.items() if key not in current and not _is_observable(it, seen))
        return tuple(problem.finding for problem in hidden if not seen.complete)

    def _notified_events(self, seen: Observation) -> list[Event]:
        return [event for event in seen.events if messages.is_notified(event) and event.at >= self._since]

    def _follow_incident(self, seen: Observation, now: datetime, clock: float) -> list[Message]:
        """Return the incident's message. An event stays new until it is told, so the next sender finds it, too."""
        for key, problem in [*self._problems.items()]:  # from the state of a release without incidents
            if problem.notified and problem.alert in {HOST_SILENT, NO_PRIMARY}:
                self._incident.take_over(self._problems.pop(key).finding, problem.since)
        events = {messages.event_id(each): each for each in self._notified_events(seen) if incident.is_part(each, seen)}
        new = {key: event for key, event in events.items() if key not in self._events}
        due = self._incident.observed(seen, [*new.values()], now, clock)
        if not self._incident.has_waiting_events:
            self._events |= {key: event.at for key, event in new.items()}
        return due

    def _new_events(self, seen: Observation, now: datetime) -> Iterator[Message]:
        """Yield a message for each event that was not notified yet, and is no part of an incident."""
        # By identity, not by a cursor: events can share a millisecond, or be recorded late.
        events = [event for event in self._notified_events(seen) if not incident.is_part(event, seen)]
        for before, event in pairwise([None, *events]):
            if event and (key := messages.event_id(event)) not in self._events:
                self._events[key] = event.at
                if not (before and _is_retry(before, event)):
                    yield messages.of_event(self._cluster, event, seen)
        self._events = {key: at for key, at in self._events.items() if now - at < 2 * RECENT}

    def _changes(self, seen: Observation, now: datetime, clock: float) -> Iterator[Message]:
        """Update the known problems, and yield a message for each problem that is due, has worsened or has ended."""
        current = _raised(seen)
        for key, (alert, finding) in current.items():
            problem = self._problems.setdefault(key, _Problem(alert, finding, now, first_seen=clock))
            problem.missing_since = None
            seconds = _RESTART_SECONDS if alert is NO_PRIMARY and not self._fails_over else alert.seconds
            if problem.is_due(finding, clock, seconds) and not self._incident.covers(finding, seen, now, clock):
                yield self._fire(problem, finding, seen, now)
        for key in [key for key in self._problems if key not in current]:
            if self._problems[key].notified:
                yield from self._resolve_if_ended(key, seen, now, clock)
            else:
                self._forget_if_ended(key, seen, clock)

    def _fire(self, problem: _Problem, finding: Finding, seen: Observation, now: datetime) -> Message:
        """Mark a problem as notified with this finding, and return its message."""
        if problem.has_news(finding):
            problem.since = now
        problem.notified, problem.finding, problem.drill = True, finding, problem.alert.name in self._drilled(now)
        return messages.firing(self._cluster, problem.alert, finding, seen, problem.since, drill=problem.drill)

    def _resolve_if_ended(self, key: _Key, seen: Observation, now: datetime, clock: float) -> Iterator[Message]:
        """Yield the recovery of a notified problem once observations have ruled the problem out for long enough."""
        problem = self._problems[key]
        if not _is_observable(problem, seen):
            problem.missing_since = None
        elif problem.missing_since is None:
            problem.missing_since = clock
        elif clock - problem.missing_since >= scaled(self._recovery_seconds(seen)):
            del self._problems[key]
            if problem.alert.is_notice:
                return
            span = problem.since, now - timedelta(seconds=clock - problem.missing_since)
            yield messages.resolved(self._cluster, problem.alert, problem.finding, seen, span, drill=problem.drill)

    def _forget_if_ended(self, key: _Key, seen: Observation, clock: float) -> None:
        """Drop a problem that was never notified if the observation rules it out, or if it was hidden for long."""
        problem = self._problems[key]
        if problem.missing_since is None:
            problem.missing_since = clock
        if _is_observable(problem, seen) or clock - problem.missing_since >= scaled(_FORGOTTEN_SECONDS):
            del self._problems[key]

    def _recovery_seconds(self, seen: Observation) -> float:
        """Return how long a problem must be absent before its recovery is notified."""
        # Writes may fail too briefly for an alert, as while a host returns: nothing would report their end.
        writes = messages.writes_of(seen)
        alert = alert_of(writes.cause) if writes.cause else None
        cause = self._problems.get(_key(alert, writes.cause)) if alert and writes.cause else None
        return _SETTLING_SECONDS if writes.remedy and not (cause and cause.notified) else _RECOVERY_SECONDS

    def _drilled(self, now: datetime) -> list[str]:
        """Return the alerts that a running drill provokes, its own first. Any other alert is real."""
        last = next((event for event in reversed(self._last.events) if event.action == DRILL_ACTION), None)
        return (last.detail or "").split() if last and last.outcome == "begun" and now - last.at < _DRILL_LASTS else []

    def document(self) -> dict[str, Any]:
        """Return the state that a restarted notifier needs, as JSON."""
        return {
            "since": self._since.isoformat(),
            "machine": self._last.machine,
            "events": {key: at.isoformat() for key, at in self._events.items()},
            "incident": self._incident.document(),
            "problems": [
                {
                    "alert": it.alert.name,
                    "finding": it.finding.document(),
                    "at": it.since.isoformat(),
                    "drill": it.drill,
                }
                for it in self._problems.values()
                if it.notified
            ],
        }

    def restore(self, document: Mapping[str, Any], now: datetime) -> None:
        """Load the state that the method `document` has returned.

        Raises:
            ValueError, KeyError, TypeError: the document is damaged.
        """
        self._since = min(now, datetime.fromisoformat(document["since"]))  # the clock may have been ahead
        self._last = replace(self._last, machine=document["machine"])
        self._events = {key: datetime.fromisoformat(at) for key, at in dict(document["events"]).items()}
        if "incident" in document:  # an earlier release has stored none
            self._incident.restore(document["incident"])
        for each in document["problems"]:
            alert = BY_NAME[each["alert"]]
            finding = Finding(**{**each["finding"], "severity": Severity(each["finding"]["severity"])})
            since = datetime.fromisoformat(each["at"])
            self._problems[_key(alert, finding)] = _Problem(alert, finding, since, notified=True, drill=each["drill"])


def _raised(seen: Observation) -> dict[_Key, tuple[Alert, Finding]]:
    """Return the most urgent finding of each alert and node; of losses the newest.

    Without a primary, nodes that are down are only the cause.
    """
    pairs = [(alert, finding) for finding in seen.findings if (alert := alert_of(finding))]
    is_outage = any(alert is NO_PRIMARY for alert, _ in pairs)
    raised: dict[_Key, tuple[Alert, Finding]] = {}
    for alert, finding in pairs:
        known = raised.get(key := _key(alert, finding))
        replaces = not known or alert is COMMITS_LOST or _urgency(finding) > _urgency(known[1])
        if replaces and not (is_outage and alert is NOT_STREAMING):
            raised[key] = alert, finding
    return raised


def _urgency(finding: Finding) -> tuple[int, bool]:
    """Return a finding's rank by severity, and then by whether writes stop, as when a short disk becomes full."""
    entry = catalogue.find(finding.code)
    return -list(Severity).index(finding.severity), bool(entry and entry.stops_writes)


def _is_retry(before: Event, event: Event) -> bool:
    """Return whether `event` repeats the failed failover `before`. The guard tries every minute during an outage."""
    is_same = all((each.action, each.outcome) == messages.FAILED_FAILOVER for each in (before, event))
    return is_same and event.at - before.at < _RETRY


def _key(alert: Alert, finding: Finding) -> _Key:
    """Return a problem's identity, which survives a new code within one alert, as from disk-short to disk-full."""
    return alert.name, finding.code if alert is OTHER else "", None if alert.follows_primary else finding.node


def _is_observable(problem: _Problem, seen: Observation) -> bool:
    """Return whether the finding would be in the observation if the problem still existed."""
    # Every observation probes the hosts; only their "solved" waits for the other checks.
    if problem.alert is GUARD_ABSENT or (problem.alert is HOST_SILENT and not problem.notified):
        return True
    if problem.alert is NO_PRIMARY:
        if any(alert_of(finding) is OTHER_DATA for finding in seen.findings):
            return not problem.notified  # the server answers, but a "solved" would mislead
        return seen.primary is not None or (seen.source is not None and seen.complete)  # a follower never has one
    is_replaced = any(_is_worse(finding, problem.finding) for finding in seen.findings)
    is_hidden = _lacks_etcd_majority(seen) or _needs_unobservable_node(problem, seen)
    return seen.complete and not (is_replaced or is_hidden or _has_changed_scope(problem, seen))


def _lacks_etcd_majority(seen: Observation) -> bool:
    """Return whether nothing can be read from etcd: Patroni's pause, its members, the hosts' reports."""
    return any(finding.code == "etcd-silent" and finding.severity is Severity.ERROR for finding in seen.findings)


def _needs_unobservable_node(problem: _Problem, seen: Observation) -> bool:
    """Return whether a node or service that would report the problem cannot be observed."""
    hidden = {
        finding.node for finding in seen.findings if (entry := catalogue.find(finding.code)) and entry.unobservable
    }
    node = _REPORTED_BY.get(problem.finding.node or "", problem.finding.node)
    return (node is not None and node in hidden) or (problem.alert.needs_all_nodes and bool(hidden))


def _has_changed_scope(problem: _Problem, seen: Observation) -> bool:
    """Return whether a problem of one node is reported for all nodes, or the reverse."""
    # The finding of a shared disk names no node, and names one while the others are down.
    nodes = {finding.node for finding in seen.findings if alert_of(finding) is problem.alert}
    return problem.alert.needs_all_nodes and bool(nodes) and None in {*nodes, problem.finding.node}


def _is_worse(finding: Finding, before: Finding) -> bool:
    """Return whether a warning has turned into the finding of a more urgent alert."""
    if before.node not in {None, finding.node}:
        return False
    if finding.code == before.code:  # its severity chooses the alert, as that of a certificate does
        return _urgency(finding) > _urgency(before) and alert_of(finding) is not alert_of(before)
    entry = catalogue.find(before.code)
    return entry is not None and finding.code in entry.worsens_to
