"""Notifications of `[notify]`: made from events and findings, sent through Apprise or a program.

The audit trail is the queue: each recipient's position in it is stored, so that no notification is lost during a
network outage or repeated after a restart.
"""

import json
import logging
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

import requests

from haop.cluster import Cluster
from haop.errors import BadConfiguration, CommandFailed, HaopError
from haop.guard import process
from haop.model.config.sections import EXAMPLES, HEARTBEAT, NOTIFY_URLS
from haop.model.finding import Finding, Severity
from haop.operations import status
from haop.system import programs, state_file
from haop.system.clock import SYSTEM_CLOCK, scaled

# The guard's audit events that cause a notification, with its title.
_TITLES = {
    ("guard failover", "done"): "{node} is the primary now",
    ("guard failover", "failed"): "no standby could replace {node}",
    ("guard repaired", "done"): "{node} follows the primary again",
    ("guard reinstate", "done"): "{node} is the primary again",
    ("guard late start", "done"): "the guard started late",
    ("guard lost WAL", "failed"): "{node} has lost WAL",
    ("guard kill intruder", "done"): "something ran on the fenced data of {node}",
}
# Warnings that lead to an outage or a full disk if ignored; other warnings reflect an operator's choice.
_WARNINGS = {"sync-unsatisfied", "lagging", "archiving", "slot-inactive", "slot-missing", "addon-down"}

_LOG = logging.getLogger(__name__)
_PAUSE_SECONDS, _CHECK_SECONDS, _RETRY_SECONDS = 1.0, 60.0, 30.0
_STALE = timedelta(days=1)  # older events are not sent

_PROGRAM = "exec://"
_PROGRAM_SECONDS = 10


class NotifyType(StrEnum):
    """The severity of a notification, as Apprise names it."""

    FAILURE = "failure"
    WARNING = "warning"
    SUCCESS = "success"


@dataclass(frozen=True, slots=True)
class Notification:
    title: str
    text: str
    notify_type: NotifyType


def from_event(cluster: str, action: str, outcome: str, node: str | None, detail: str | None) -> Notification | None:
    """The notification for an audit event, or None."""
    if not (title := _TITLES.get((action, outcome))):
        return None
    notify_type = (
        NotifyType.FAILURE
        if outcome == "failed"
        else NotifyType.SUCCESS
        if action == "guard repaired"
        else NotifyType.WARNING
    )
    return Notification(f"{cluster}: {title.format(node=node or 'the primary')}", detail or "", notify_type)


def from_findings(
    cluster: str, notified: Mapping[str, str], persistent: Sequence[Finding]
) -> Sequence[tuple[str, str | None, Notification]]:
    """The notifications for new and for resolved problems.

    Args:
        cluster: the cluster's name.
        notified: the problems that were already notified, by code and node.
        persistent: the findings of two consecutive checks; the guard's events cover transient problems.

    Returns:
        For each change: its code and node, the problem or None if it is resolved, and the notification.
    """
    current = {f"{found.code} {found.node or ''}".strip(): found for found in _serious(persistent)}
    new = (
        (key, found.message, Notification(f"{cluster}: {found.message}", found.hint or "", _notify_type(found)))
        for key, found in current.items()
        if key not in notified
    )
    resolved = (
        (key, None, Notification(f"{cluster}: solved: {text}", "", NotifyType.SUCCESS))
        for key, text in notified.items()
        if key not in current
    )
    return (*new, *resolved)


def notify(cluster: Cluster) -> None:
    """With `[notify]`: send the guard's events, and check the cluster once a minute, until the process exits.

    Raises:
        BadConfiguration: there is no address.
    """
    urls = addresses(cluster.secrets.values) if cluster.project.spec.notify else ()
    recipients = [_Recipient(cluster, number, url) for number, url in enumerate(urls, start=1)]
    checked_at = -_CHECK_SECONDS
    while recipients:
        time.sleep(_PAUSE_SECONDS)
        for recipient in recipients:
            recipient.send_events()
        if time.monotonic() - checked_at >= scaled(_CHECK_SECONDS):
            checked_at = time.monotonic()
            with suppress(HaopError):  # Docker may be restarting
                findings = status.observe(cluster).findings
                for recipient in recipients:
                    recipient.send_findings(findings)


def send_heartbeats(cluster: Cluster) -> None:
    """Ping HEARTBEAT_URL once a minute, to show that this machine and its guard are alive."""
    while url := cluster.secrets.values.get(HEARTBEAT):
        try:
            requests.get(url, timeout=10).raise_for_status()
        except (requests.RequestException, ValueError) as error:  # its text may contain the URL, a secret
            _LOG.warning("the heartbeat was not received: %s", type(error).__name__)
        time.sleep(scaled(_CHECK_SECONDS))


def addresses(values: Mapping[str, str]) -> Sequence[str]:
    """The notification URLs in `.env`.

    Raises:
        BadConfiguration: there is none.
    """
    if not (urls := values.get(NOTIFY_URLS, "").split()):
        raise BadConfiguration(f".env: {NOTIFY_URLS} is missing or empty", hint=EXAMPLES)
    return urls


def send(number: int, url: str, notification: Notification) -> tuple[str, bool]:
    """Send to one URL. Returns a name for the URL that holds no secret, and whether the delivery succeeded.

    Raises:
        BadConfiguration: Apprise is missing.
    """
    name = f"{url.partition(':')[0]} (address {number})"
    if url.startswith(f"{_PROGRAM}/"):
        try:
            programs.run((url.removeprefix(_PROGRAM), notification.title, notification.text), timeout=_PROGRAM_SECONDS)
        except CommandFailed:  # its output may contain a secret
            return name, False
        return name, True
    try:
        import apprise  # noqa: PLC0415 - an extra, and takes 300 ms
    except ImportError as error:
        hint = "pipx inject haop apprise (without pipx: pip install apprise)"
        raise BadConfiguration("Apprise is not installed", hint=hint) from error
    logging.getLogger("apprise").propagate = False  # its log messages contain tokens
    if not (service := apprise.Apprise.instantiate(url)):
        return f"address {number}, which Apprise cannot read", False
    return name, bool(
        service.notify(
            title=notification.title,
            body=notification.text or notification.title,
            notify_type=str(notification.notify_type),
        )
    )


def _serious(findings: Iterable[Finding]) -> Iterable[Finding]:
    return (found for found in findings if found.severity is Severity.ERROR or found.code in _WARNINGS)


def _notify_type(found: Finding) -> NotifyType:
    return NotifyType.FAILURE if found.severity is Severity.ERROR else NotifyType.WARNING


class _Recipient:
    """One notification URL and its delivery state."""

    def __init__(self, cluster: Cluster, number: int, url: str) -> None:
        self._cluster = cluster
        self._address = number, url
        self._file = cluster.project.state / "guard" / f"told-{number}.json"
        self._until, self._notified = self._load_state()
        self._previous_findings: frozenset[str] | None = None  # the findings of the last check
        self._retry_at = 0.0  # set after a failed delivery
        self._save_state()

    def send_events(self) -> None:
        """Send the new events of the audit trail, in order."""
        name = self._cluster.project.spec.name
        for event in self._cluster.project.events(self._until):
            if event.at <= self._until:
                continue
            notification = from_event(name, event.action, event.outcome, event.node, event.detail)
            if notification and SYSTEM_CLOCK.now() - event.at < _STALE and not self._send(notification):
                return
            self._until = event.at
            self._save_state()

    def send_findings(self, findings: Iterable[Finding]) -> None:
        """Send new and resolved problems."""
        found = {f"{each.code} {each.node}": each for each in findings}
        before, self._previous_findings = self._previous_findings, frozenset(found)
        if before is None:  # a change is known only at the second check
            return
        persistent = [each for key, each in found.items() if key in before]
        for key, problem, notification in from_findings(self._cluster.project.spec.name, self._notified, persistent):
            if not self._send(notification):
                return
            self._notified.pop(key, None)
            if problem:
                self._notified[key] = problem
            self._save_state()

    def _send(self, notification: Notification) -> bool:
        """Whether the notification was delivered. After a failure the next attempt is delayed."""
        if time.monotonic() < self._retry_at:
            return False
        try:
            name, delivered = send(*self._address, notification)
        except HaopError as error:
            name, delivered = f"any address: {error.message}", False
        if not delivered:
            _LOG.warning("message not sent to %s", name)
            self._retry_at = time.monotonic() + scaled(_RETRY_SECONDS)
        return delivered

    def _load_state(self) -> tuple[datetime, dict[str, str]]:
        """The time of the last sent event, and the notified problems. A future time is clamped to the present."""
        now = SYSTEM_CLOCK.now()
        try:
            known = json.loads(self._file.read_text(encoding="utf-8"))
            return min(now, datetime.fromisoformat(known["until"])), dict(known["problems"])
        except (OSError, ValueError, KeyError, TypeError):
            guard = process.running_guard(self._cluster.project)  # the guard may have acted before this process started
            return datetime.fromisoformat(guard.since) if guard else now, {}

    def _save_state(self) -> None:
        known = {"until": self._until.isoformat(), "problems": self._notified}
        with suppress(OSError):  # notifications must continue on a full disk
            state_file.replace(self._file, json.dumps(known), durable=False)
