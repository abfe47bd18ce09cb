"""The text of notifications. Each can be acted on without a terminal: where, what, why, writes, loss, remedy. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal, NamedTuple

from haop.core.project import Event
from haop.core.project.planned_work import PROMOTE
from haop.core.state.records.pairing import PROMOTED_ALONE
from haop.model import catalogue
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.text import elapsed, elapsed_seconds, one_line, shortened
from haop.monitoring.alerts import (
    ARCHIVE_GAP,
    COMMITS_LOST,
    FAILOVER,
    HOST_SILENT,
    NO_PRIMARY,
    NOT_STREAMING,
    OTHER_DATA,
    SOURCE_LOST,
    TEST,
    Alert,
    alert_of,
)
from haop.monitoring.observation import Observation

TEST_ACTION = "notify test"
FAILOVER_ACTION = "failover"  # by an operator, or by Patroni
HOST_DOWN_ACTION = "host down"  # only the notifier has these events, from the report of a host that has returned
FAILED_FAILOVER = "guard failover", "failed"
FIRING, RESOLVED = "firing", "resolved"
_NOTHING = "nothing to do"
_MOVE_APPLICATION = (
    "start that host; if it stays down, copy the application's folder to another host, and run there: haop join; "
    "docker compose up --detach"
)
_LOST_BY = {OTHER_DATA: "nothing that is in the backups", ARCHIVE_GAP: "restores to a time within the gap"}
_TITLE, _LINE = 120, 400  # characters; some services refuse a long message

Kind = Literal["failure", "warning", "success", "info"]  # the values of Apprise's NotifyType


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    id: str  # unique
    alert: str  # the name of its rule, or the action of its event
    status: str = FIRING
    kind: Kind
    title: str
    body: str


class _Text(NamedTuple):
    title: str
    kind: Kind
    remedy: str
    alert: str | None = None
    may_lose: bool = False
    lost: str | None = None  # what every such event costs
    needs_nothing: bool = False  # its remedy is true only while the application can write


class Writes(NamedTuple):
    """Whether the application can write."""

    text: str
    remedy: str | None = None  # None: it can
    cause: Finding | None = None  # why it cannot, if a finding says so


_PROMOTED = "{node} is the primary now"
_EVENTS = {
    ("guard failover", "done"): _Text(
        _PROMOTED,
        "warning",
        f"{_NOTHING}: the guard rejoins the old primary",
        FAILOVER.name,
        may_lose=True,
        needs_nothing=True,
    ),
    (FAILOVER_ACTION, "done"): _Text(
        _PROMOTED,
        "warning",
        "see whether the old primary is a standby again: haop status",
        FAILOVER.name,
        may_lose=True,
    ),
    (HOST_DOWN_ACTION, "done"): _Text(
        "the host {node} was down", "warning", "find out why, unless you have restarted it", HOST_SILENT.name
    ),
    FAILED_FAILOVER: _Text(
        "no standby could replace {node}", "failure", "the guard tries again; if writes still fail: haop status"
    ),
    ("guard repaired", "done"): _Text("{node} follows the primary again", "success", _NOTHING, needs_nothing=True),
    ("guard reinstate", "done"): _Text("{node} is the primary again", "warning", "haop status", may_lose=True),
    ("guard late start", "done"): _Text(
        "the guard started late", "warning", "if this was a reboot, start the guard at boot: haop guard install"
    ),
    ("guard lost WAL", "failed"): _Text("{node} has lost WAL", "failure", "haop status", may_lose=True),
    ("guard kill intruder", "done"): _Text(
        "a server ran on the fenced data of {node}", "warning", "find what started it: haop events", may_lose=True
    ),
    ("archive gap", "found"): _Text(
        "the WAL archive has a gap",
        "warning",
        "if an old copy of the volume may have been put back, look for your latest rows",
        lost="restores to a time within the gap; with an old copy of the volume, also commits",
    ),
    (PROMOTE, "done"): _Text(
        "this machine has taken the writes over",
        "warning",
        "point your DNS name at this machine, and start the application here if haop promote does not",
        may_lose=True,
    ),
    ("guard handed over", "done"): _Text(
        "this machine has handed the writes over, and is the follower",
        "info",
        "stop the application here, if it still runs",
    ),
    (TEST_ACTION, "done"): _Text(
        "a test", "info", f"{_NOTHING}: alerts reach this address", TEST.name, needs_nothing=True
    ),
}


def is_notified(event: Event) -> bool:
    return (event.action, event.outcome) in _EVENTS


def event_id(event: Event) -> str:
    return f"{event.at.astimezone(UTC).isoformat(timespec='milliseconds')} {event.action} {event.outcome} {event.node}"


def of_event(cluster: str, event: Event, seen: Observation) -> Message:
    """The message of an event for which `is_notified` holds."""
    text = _EVENTS[event.action, event.outcome]
    title = text.title.format(node=event.node or "a standby")
    unknown = "unknown; commits that only the old primary had are not on the new one"
    writes = writes_of(seen)
    lines = {
        "What": title,
        "Why": event.detail,
        "Writes": writes.text,
        "Lost": event.loss or text.lost or _loss(seen, unknown if text.may_lose else None),
        "Do": writes.remedy if writes.remedy and text.needs_nothing else text.remedy,
    }
    kind = text.kind
    if writes.remedy and kind == "success":
        kind = "warning"
    elif (event.action, event.loss) == (PROMOTE, "nothing"):
        kind = "info"
    return Message(
        id=event_id(event),
        alert=text.alert or event.action,
        kind=kind,
        title=f"{_name(cluster, seen)}: {title}",
        body=_body(cluster, seen, event.node, event.at, lines),
    )


def firing(cluster: str, alert: Alert, finding: Finding, seen: Observation, since: datetime, *, drill: bool) -> Message:
    """The message of a finding that has lasted since that time."""
    lines = {
        "What": finding.message,
        "Why": _cause(seen, since) if alert is NO_PRIMARY else None,
        "Writes": writes_of(seen).text,
        "Lost": _loss(seen, _LOST_BY.get(alert)),
        "Do": "wait: this is a drill, which repairs its own fault" if drill else _remedy(finding),
        "More": f"haop explain {finding.code}",
    }
    is_failure = alert.severity == "critical" or (finding.severity is Severity.ERROR and alert is not NOT_STREAMING)
    return Message(
        id=f"{since.isoformat()} {FIRING} {finding.code} {finding.node} {finding.severity}",
        alert=alert.name,
        kind="failure" if is_failure else "info" if alert.severity == "info" else "warning",
        title=_title(cluster, seen, finding.message, drill=drill),
        body=_body(cluster, seen, finding.node, since, lines),
    )


def of_incident(
    cluster: str, causes: Sequence[Finding], events: Sequence[Event], seen: Observation, at: datetime
) -> Message:
    """The message with the news of an incident: its causes and events, or else only a change of its writes."""
    writes, hosts = writes_of(seen), [each for each in causes if alert_of(each) is HOST_SILENT]
    returns = [each for each in events if each.action == HOST_DOWN_ACTION]
    failovers = [each for each in events if each.action == FAILOVER_ACTION]
    news = [(HOST_SILENT, "; ".join(each.message for each in hosts))] if hosts else []
    news += [(HOST_SILENT, _downtime(returns, seen))] if returns else []
    news += [(FAILOVER, _PROMOTED.format(node=each.node or "a standby")) for each in failovers[-1:]]
    news += [(NO_PRIMARY, each.message) for each in causes if each not in hosts]
    if not news:
        news = [(NO_PRIMARY, "writes fail again" if writes.remedy else "writes work again")]
    alert, title = news[0]
    silent = silent_hosts(seen)
    unknown = "unknown until there is a primary again" if seen.primary is None else None
    lines = {
        "What": "; ".join(text for _, text in news),
        "Why": failovers[-1].detail if failovers else _cause(seen, at) if seen.primary is None and not silent else None,
        "Down": "; ".join(_services_on(host, seen) for host in silent),
        "Writes": writes.text,
        "Lost": _loss(seen, unknown, is_failover=bool(failovers)),
        "Do": _incident_remedy(seen, events),
        "More": f"haop explain {(hosts or causes)[0].code}" if causes else None,
    }
    return Message(
        id=f"{at.isoformat()} {FIRING} {title}",
        alert=alert.name,
        kind="failure" if hosts or writes.remedy else "warning",
        title=_title(cluster, seen, title, drill=False),
        body=_body(
            cluster, seen, next(iter([each.node for each in hosts] or [each.node for each in events]), None), at, lines
        ),
    )


def _downtime(returns: Sequence[Event], seen: Observation) -> str:
    """Say which hosts have restarted; if they were down together, for that time."""
    names = sorted({str(each.node) for each in returns})
    begun_at = max(each.at - timedelta(seconds=each.duration_seconds or 0) for each in returns)
    seconds = (min(each.at for each in returns) - begun_at).total_seconds()
    which = f"the host {names[0]} was" if len(names) == 1 else f"the hosts {', '.join(names)} were"
    if len(names) > 1 and {*names} >= {*seen.hosts.values()}:
        which = "all hosts were"
    length = f" for {elapsed_seconds(seconds)}" if seconds > 0 else ""
    return f"{which} down{length}, as in a power cut or a reboot"


def _services_on(host: str, seen: Observation) -> str:
    names = [name for name, its_host in seen.hosts.items() if its_host == host]
    application = ["the application"] if host in seen.application_hosts else []
    return f"{host}, with {', '.join((*application, *names))}" if application or names else host


def _incident_remedy(seen: Observation, events: Sequence[Event]) -> str:
    if has_lost_application(seen) and seen.primary:
        return _MOVE_APPLICATION
    # The finding of a lost majority knows the way out if the hosts stay away.
    majority = (each for each in seen.findings if each.code == "etcd-silent" and each.severity is Severity.ERROR)
    if findings := [*majority, *(each for each in seen.findings if alert_of(each) is HOST_SILENT)]:
        return _remedy(findings[0])
    return writes_of(seen).remedy or next((_EVENTS[each.action, each.outcome].remedy for each in events), "haop status")


def silent_hosts(seen: Observation) -> list[str]:
    return [str(each.node) for each in seen.findings if alert_of(each) is HOST_SILENT]


def has_lost_application(seen: Observation) -> bool:
    """Return whether every host on which the adopted application ran is silent."""
    return bool(seen.application_hosts) and {*seen.application_hosts} <= {*silent_hosts(seen)}


def resolved(
    cluster: str,
    alert: Alert,
    finding: Finding,
    seen: Observation,
    span: tuple[datetime, datetime],
    *,
    drill: bool,
    left: Finding | None = None,
) -> Message:
    """The message of an observed recovery.

    `span` is the begin and the end of the problem, and `left` a consequence of it that has not ended.
    """
    is_loss = alert is COMMITS_LOST  # its finding ends by `haop acknowledge`, which brings nothing back
    writes = writes_of(seen)
    end = "closed by an operator" if is_loss else "ended" if writes.remedy or left else "solved"
    lost = "those commits: haop has not brought them back" if is_loss else _loss(seen)
    if PROMOTED_ALONE in finding.message:  # it also ends when the other machine returns, and counts them
        end, lost = "closed", _loss(seen, "nothing, if the other machine has returned; else its last commits")
    remedy = _remedy(left) if left else _NOTHING
    if alert is SOURCE_LOST and seen.primary:  # the other machine may still be off
        end, remedy = "closed by the takeover", "run the application on this machine, if it does not run yet"
    lines = {
        "What": f"{end} after {elapsed(*span)}: {finding.message}",
        "Left": left.message if left else None,
        "Writes": writes.text,
        "Lost": lost,
        "Do": writes.remedy or remedy,
    }
    caveat = "writes are not restored; " if writes.remedy else ""
    return Message(
        id=f"{span[1].isoformat()} {RESOLVED} {finding.code} {finding.node}",
        alert=alert.name,
        status=RESOLVED,
        kind="warning" if writes.remedy or left else "success" if end == "solved" else "info",
        title=_title(cluster, seen, f"{caveat}{end}: {finding.message}", drill=drill),
        body=_body(cluster, seen, finding.node, span[1], lines),
    )


def writes_of(seen: Observation) -> Writes:
    """Return whether, and where, the application can write according to an observation."""
    if not seen.has_database:
        return Writes("")
    by_code = {finding.code: finding for finding in seen.findings}
    verdicts = {
        "two-primaries": "go to more than one node: stop the application",
        "superseded": "go to the other machine; here they fail",
        "source-no-primary": "fail: there is no primary",
        "source-stopped": f"fail: the database on {seen.source} is stopped",
        "source-silent": f"unknown: {seen.source} does not answer",
        "other-data": "go to the other data",
        "no-primary": "fail: there is no primary",
    }
    if code := next((code for code in verdicts if code in by_code), None):
        return Writes(verdicts[code], _remedy(by_code[code]), by_code[code])
    if seen.primary:
        return _writes_to_primary(seen)
    if seen.source:
        return Writes(f"go to {seen.source}")
    return Writes("unknown: haop cannot query the primary", "haop status")


def _writes_to_primary(seen: Observation) -> Writes:
    if has_lost_application(seen):
        hosts = ", ".join(seen.application_hosts)
        return Writes(f"{seen.primary} accepts them, but the application on {hosts} is down", _MOVE_APPLICATION)
    if finding := next((each for each in seen.findings if _stops_writes(each, seen)), None):
        if finding.code == "addon-down":
            return Writes(f"fail through {finding.node}; {seen.primary} is the primary", _remedy(finding), finding)
        return Writes(f"fail: {finding.message}", _remedy(finding), finding)
    if seen.commits_wait:
        hint = Hint("bring a standby back: haop up; if commits still wait: haop status", "up")
        cause = next((each for each in seen.findings if each.code == "sync-unsatisfied"), None)
        return Writes(f"wait for a synchronous standby; {seen.primary} is the primary", hint, cause)
    if finding := next((each for each in seen.unverified if _stops_writes(each, seen)), None):
        return Writes(
            f"unknown: {seen.primary} is the primary, but at the last check {finding.message}", "haop status", finding
        )
    return Writes(f"work; {seen.primary} is the primary")


def _stops_writes(finding: Finding, seen: Observation) -> bool:
    """Whether the application's writes fail although there is a primary."""
    if finding.code == "addon-down":  # of the endpoint or the pooler
        return (alert := alert_of(finding)) is not None and alert.severity == "critical"
    when = entry.stops_writes if (entry := catalogue.find(finding.code)) else None
    return when == "always" or (when == "on-primary" and finding.node in {None, seen.primary})


def _remedy(finding: Finding) -> str:
    return finding.hint or f"haop status; for the remedy: haop explain {finding.code}"


def _loss(seen: Observation, otherwise: str | None = None, *, is_failover: bool = False) -> str:
    """Say what is lost. What the message of a failover has said holds until the former primary is a standby."""
    lost = (finding.message for finding in reversed(seen.findings) if finding.code == "commits-lost")
    if not (otherwise or is_failover):
        otherwise = seen.reported_loss
    if seen.failover_loss and not otherwise:
        is_away = any(alert_of(each) in {HOST_SILENT, NOT_STREAMING} for each in seen.findings)
        is_checked = seen.complete and not (is_away or is_failover)
        # Only a former primary that still has its WAL can report a loss, and a new clone looks the same from here.
        checked = "no commit, if the former primary rejoined with its data; if it was replaced, "
        otherwise = f"{checked if is_checked else ''}{seen.failover_loss}"
    return next(lost, otherwise or "nothing that haop knows of")


def _cause(seen: Observation, since: datetime) -> str:
    """Why there is no primary, and why no standby was promoted."""
    obstacles = {"guard-paused", "guard-held", "lag-prevents-failover"}
    nodes = [each.message for each in seen.findings if alert_of(each) is NOT_STREAMING or each.code in obstacles]
    failed = (each for each in seen.events if (each.action, each.outcome) == FAILED_FAILOVER)
    attempts = [f"the failover failed: {each.detail}" for each in failed if (since - each.at).total_seconds() < 60]
    return "; ".join([*nodes, *attempts[-1:]])


def _name(cluster: str, seen: Observation) -> str:
    """Return the cluster's name, with that of its application unless it has it: a folder names a moved cluster."""
    return f"{cluster} ({seen.application})" if seen.application and seen.application not in cluster else cluster


def _title(cluster: str, seen: Observation, text: str, *, drill: bool) -> str:
    return f"{_name(cluster, seen)}: {'drill: ' if drill else ''}{shortened(one_line(text), _TITLE)}"


def _body(cluster: str, seen: Observation, node: str | None, at: datetime, lines: Mapping[str, str | None]) -> str:
    """Return a message's text: cluster, machine and time, then the labelled lines.

    `at` is the time of the problem: the message may arrive much later.
    """
    machine = node if node in seen.hosts.values() else seen.hosts.get(node or seen.primary or "", seen.machine)
    subject = f"Cluster {cluster} on {machine}" if seen.has_database else f"Machine {machine}"
    head = f"{subject}, {at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
    return "\n".join([head, *(f"{name}: {shortened(one_line(text), _LINE)}" for name, text in lines.items() if text)])
