"""Tells an operator what happened, from a process beside the guard; no failover waits for it.

The audit trail is the queue: what was told is remembered, so that nothing is lost while the network is away, nor told
twice after a restart.
"""

import json
import logging
import time
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta

import requests

from haop.control import guarding
from haop.errors import HaopError
from haop.model import notices
from haop.model.config.sections import HEARTBEAT
from haop.model.finding import Finding
from haop.model.notices import Notice
from haop.monitoring import sending
from haop.operations import status
from haop.operations.cluster import Cluster
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.timings import scaled

_LOG = logging.getLogger(__name__)
_PAUSE_SECONDS, _LOOK_SECONDS, _AGAIN_SECONDS = 1.0, 60.0, 30.0
_STALE = timedelta(days=1)  # older news is none


def notify(cluster: Cluster) -> None:
    """With `[notify]`: read what the guard does, and look at the cluster once a minute, until the process ends.

    Raises:
        BadConfiguration: there is no address.
    """
    urls = sending.addresses(cluster.secrets.values) if cluster.project.spec.notify else ()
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
            notice = notices.of_act(name, event.action, event.outcome, event.node, event.detail)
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
        for key, problem, notice in notices.of_findings(self._cluster.project.spec.name, self._told, twice):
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
            name, received = sending.send(*self._address, notice)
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
            guard = guarding.running_guard(self._cluster.project)  # it may have acted while this process started
            return datetime.fromisoformat(guard.since) if guard else now, {}

    def _remember(self) -> None:
        known = {"until": self._until.isoformat(), "problems": self._told}
        with suppress(OSError):  # with a full disk messages matter most
            state_file.replace(self._file, json.dumps(known), durable=False)
