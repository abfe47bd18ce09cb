"""Notifications of `[notify]`: made from events and findings, sent through Apprise or a program.

The audit trail is the queue: what was told is remembered, so that nothing is lost while the network is away, nor told
twice after a restart.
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
from haop.model.config.sections import ADDRESSES, EXAMPLES, HEARTBEAT
from haop.model.finding import Finding, Severity
from haop.operations import status
from haop.system import programs, state_file
from haop.system.clock import SYSTEM_CLOCK, scaled

# Of the guard's acts, those that tell something to who does not look: with what they mean.
_ACTS = {
    ("guard failover", "done"): "{node} is the primary now",
    ("guard failover", "failed"): "no standby could replace {node}",
    ("guard repaired", "done"): "{node} follows the primary again",
    ("guard reinstate", "done"): "{node} is the primary again",
    ("guard late start", "done"): "the guard started late",
    ("guard lost WAL", "failed"): "{node} has lost WAL",
    ("guard kill intruder", "done"): "something ran on the fenced data of {node}",
}
# Warnings that become an outage, or a full disk, if nobody looks; others are an operator's choice.
_WARNINGS = {"sync-unsatisfied", "lagging", "archiving", "slot-inactive", "slot-missing", "addon-down"}

_LOG = logging.getLogger(__name__)
_PAUSE_SECONDS, _LOOK_SECONDS, _AGAIN_SECONDS = 1.0, 60.0, 30.0
_STALE = timedelta(days=1)  # older news is none

_PROGRAM = "exec://"
_PROGRAM_SECONDS = 10


class NotifyType(StrEnum):
    """How bad it is; the names are those of Apprise."""

    FAILURE = "failure"
    WARNING = "warning"
    SUCCESS = "success"


@dataclass(frozen=True, slots=True)
class Notice:
    """A message."""

    title: str
    text: str
    notify_type: NotifyType


def of_act(cluster: str, action: str, outcome: str, node: str | None, detail: str | None) -> Notice | None:
    """What an event of the audit trail is worth to somebody who does not look; None: nothing."""
    if not (words := _ACTS.get((action, outcome))):
        return None
    notify_type = (
        NotifyType.FAILURE
        if outcome == "failed"
        else NotifyType.SUCCESS
        if action == "guard repaired"
        else NotifyType.WARNING
    )
    return Notice(f"{cluster}: {words.format(node=node or 'the primary')}", detail or "", notify_type)


def of_findings(
    cluster: str, told: Mapping[str, str], twice: Sequence[Finding]
) -> Sequence[tuple[str, str | None, Notice]]:
    """What has become a problem, and what is none any more.

    Args:
        cluster: its name.
        told: the problems that were told, by code and node.
        twice: the findings that two looks in a row have had; what lasts for a moment is told by the guard's acts.

    Returns:
        For each change its code and node, the problem or None if it is over, and the message.
    """
    current = {f"{found.code} {found.node or ''}".strip(): found for found in _serious(twice)}
    new = (
        (key, found.message, Notice(f"{cluster}: {found.message}", found.hint or "", _notify_type(found)))
        for key, found in current.items()
        if key not in told
    )
    over = (
        (key, None, Notice(f"{cluster}: solved: {text}", "", NotifyType.SUCCESS))
        for key, text in told.items()
        if key not in current
    )
    return (*new, *over)


def _serious(findings: Iterable[Finding]) -> Iterable[Finding]:
    return (found for found in findings if found.severity is Severity.ERROR or found.code in _WARNINGS)


def _notify_type(found: Finding) -> NotifyType:
    return NotifyType.FAILURE if found.severity is Severity.ERROR else NotifyType.WARNING


def notify(cluster: Cluster) -> None:
    """With `[notify]`: read what the guard does, and look at the cluster once a minute, until the process ends.

    Raises:
        BadConfiguration: there is no address.
    """
    urls = addresses(cluster.secrets.values) if cluster.project.spec.notify else ()
    recipients = [_Recipient(cluster, number, url) for number, url in enumerate(urls, start=1)]
    looked = -_LOOK_SECONDS
    while recipients:
        time.sleep(_PAUSE_SECONDS)
        for recipient in recipients:
            recipient.tell_acts()
        if time.monotonic() - looked >= scaled(_LOOK_SECONDS):
            looked = time.monotonic()
            with suppress(HaopError):  # Docker may be restarting
                findings = status.observe(cluster).findings
                for recipient in recipients:
                    recipient.tell_findings(findings)


def beat(cluster: Cluster) -> None:
    """Tell who watches from outside, once a minute, that this machine and its guard live."""
    while url := cluster.secrets.values.get(HEARTBEAT):
        try:
            requests.get(url, timeout=10).raise_for_status()
        except (requests.RequestException, ValueError) as error:  # its text may have the address, a secret
            _LOG.warning("the heartbeat was not received: %s", type(error).__name__)
        time.sleep(scaled(_LOOK_SECONDS))


class _Recipient:
    """One address, and what it has been told."""

    def __init__(self, cluster: Cluster, number: int, url: str) -> None:
        self._cluster = cluster
        self._address = number, url
        self._file = cluster.project.state / "guard" / f"told-{number}.json"
        self._until, self._told = self._remembered()
        self._before: frozenset[str] | None = None  # the findings of the last look
        self._waits_until = 0.0  # after a message that it did not get
        self._remember()

    def tell_acts(self) -> None:
        """What is new in the audit trail, in its order."""
        name = self._cluster.project.spec.name
        for event in self._cluster.project.events(self._until):
            if event.at <= self._until:
                continue
            notice = of_act(name, event.action, event.outcome, event.node, event.detail)
            if notice and SYSTEM_CLOCK.now() - event.at < _STALE and not self._send(notice):
                return
            self._until = event.at
            self._remember()

    def tell_findings(self, findings: Iterable[Finding]) -> None:
        """The problems that have begun or ended."""
        found = {f"{each.code} {each.node}": each for each in findings}
        before, self._before = self._before, frozenset(found)
        if before is None:  # what has begun or ended is known at the second look
            return
        twice = [each for key, each in found.items() if key in before]
        for key, problem, notice in of_findings(self._cluster.project.spec.name, self._told, twice):
            if not self._send(notice):
                return
            self._told.pop(key, None)
            if problem:
                self._told[key] = problem
            self._remember()

    def _send(self, notice: Notice) -> bool:
        """Whether it was received. If not, the next attempt waits."""
        if time.monotonic() < self._waits_until:
            return False
        try:
            name, received = send(*self._address, notice)
        except HaopError as error:
            name, received = f"anybody: {error.message}", False
        if not received:
            _LOG.warning("message not sent to %s", name)
            self._waits_until = time.monotonic() + scaled(_AGAIN_SECONDS)
        return received

    def _remembered(self) -> tuple[datetime, dict[str, str]]:
        """Until when the trail was told, and which problems; a clock that was ahead does not silence what follows."""
        now = SYSTEM_CLOCK.now()
        try:
            known = json.loads(self._file.read_text(encoding="utf-8"))
            return min(now, datetime.fromisoformat(known["until"])), dict(known["problems"])
        except (OSError, ValueError, KeyError, TypeError):
            guard = process.running_guard(self._cluster.project)  # it may have acted while this process started
            return datetime.fromisoformat(guard.since) if guard else now, {}

    def _remember(self) -> None:
        known = {"until": self._until.isoformat(), "problems": self._told}
        with suppress(OSError):  # with a full disk messages matter most
            state_file.replace(self._file, json.dumps(known), durable=False)


def addresses(values: Mapping[str, str]) -> Sequence[str]:
    """Those of `.env`.

    Raises:
        BadConfiguration: there is none.
    """
    if not (urls := values.get(ADDRESSES, "").split()):
        raise BadConfiguration(f".env: {ADDRESSES} is missing or empty", hint=EXAMPLES)
    return urls


def send(number: int, url: str, notice: Notice) -> tuple[str, bool]:
    """Send to the address with that number. Returns what to call it without a secret, and whether it was received.

    Raises:
        BadConfiguration: Apprise is missing.
    """
    name = f"{url.partition(':')[0]} (address {number})"
    if url.startswith(f"{_PROGRAM}/"):
        try:
            programs.run((url.removeprefix(_PROGRAM), notice.title, notice.text), timeout=_PROGRAM_SECONDS)
        except CommandFailed:  # what it has printed may be a secret
            return name, False
        return name, True
    try:
        import apprise  # noqa: PLC0415 - an extra, and takes 300 ms
    except ImportError as error:
        hint = "pipx inject haop apprise (without pipx: pip install apprise)"
        raise BadConfiguration("Apprise is not installed", hint=hint) from error
    logging.getLogger("apprise").propagate = False  # its complaints quote tokens
    if not (service := apprise.Apprise.instantiate(url)):
        return f"address {number}, which Apprise cannot read", False
    return name, bool(
        service.notify(title=notice.title, body=notice.text or notice.title, notify_type=str(notice.notify_type))
    )
