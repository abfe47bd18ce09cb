"""Collects the data for a scrape: the servers' current state, and expensive metrics that are at most a minute old."""

import json
import threading
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

import psycopg

from haop.backup import commands as backup
from haop.backup.repository import Health
from haop.cluster import Cluster, certificate_expiry
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import DiskFacts
from haop.model.health import assess, health
from haop.model.server import Server
from haop.model.service import Endpoint, ServiceState, State
from haop.model.status import ClusterStatus, NodeStatus, Reachable, Unreachable
from haop.operations import status
from haop.operations.status import Assessment
from haop.pooler import feature as pooler
from haop.postgres import observe, stats
from haop.postgres.connection import BoundedConnection, Login, Unanswered, opened, statement_failure
from haop.postgres.stats import ServerStats
from haop.project import guard_hold
from haop.system.clock import SYSTEM_CLOCK, scaled

_ANSWER_SECONDS = 2.0

_REFRESH_SECONDS, _STALE_SECONDS = 60.0, 300.0
_FAILOVERS = {"failover": "operator", "guard failover": "guard"}  # actions of the audit trail
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class _ServerConnection:
    """A persistent connection to one server, reopened after an error."""

    def __init__(self, endpoint: Endpoint, login: Login) -> None:
        self._endpoint = endpoint
        self._login = login
        self._link: BoundedConnection | None = None

    def fetch(self) -> tuple[Server, ServerStats]:
        """The server's current state and statistics.

        Raises:
            Unanswered: the server does not answer; the next call reconnects.
        """
        try:
            self._link = self._link or opened(
                self._endpoint, self._login, name="haop metrics", answer_seconds=_ANSWER_SECONDS
            )
            server = observe.server_state(self._link)
            return server, stats.read(self._link, server.version_num // 10000)
        except psycopg.Error as error:
            self.close()
            raise statement_failure(error) from error
        except Unanswered:
            self.close()
            raise

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
        self._link = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SlowMetrics:
    """Expensive metrics, refreshed once a minute; None or empty if unavailable."""

    assessment: Assessment  # all findings of `haop status`
    backups: Health | None
    disks: Mapping[str, DiskFacts]  # per node; the last known values for a node that is down
    certificates: Mapping[str, datetime]  # the expiry time per server
    pools: tuple[Mapping[str, str], ...]  # see `pooler.pools`
    drill: Mapping[str, float]  # the measurements of the last drill


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The input of all metrics."""

    spec: ClusterSpec
    status: ClusterStatus
    vitals: Mapping[str, ServerStats]  # of the nodes that answer
    paused: bool  # whether an operator has paused the guard
    failovers: Mapping[tuple[str, str], int]  # by initiator and outcome
    failed_over_at: datetime | None
    drilled_at: datetime | None
    slow: SlowMetrics | None  # None before the first refresh, or if stale

    @property
    def assessment(self) -> Assessment:
        """Like `haop status`; findings that are not about replication are at most a minute old."""
        findings = assess(self.spec, self.status)
        if not self.slow:
            return Assessment(self.status, findings, health(self.status, findings), {})
        cached = self.slow.assessment
        known = assess(self.spec, cached.status)
        findings += tuple(found for found in cached.findings if found not in known)
        return Assessment(self.status, findings, health(self.status, findings), cached.sidecars)


@dataclass(slots=True)
class _FailoverHistory:
    """Failover counts from the audit trail, which is read incrementally."""

    until: datetime = _EPOCH
    failovers: Counter[tuple[str, str]] = field(default_factory=Counter)
    last: datetime | None = None


class Sampler:
    """Takes snapshots of one cluster, for one scrape at a time."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._connections = {
            node.name: _ServerConnection(cluster.runtime.endpoint(node.name), cluster.accounts.admin)
            for node in cluster.project.spec.nodes
        }
        self._pool = ThreadPoolExecutor(len(self._connections), thread_name_prefix="metrics")
        self._history = _FailoverHistory()
        self._slow: SlowMetrics | None = None
        self._refresh_started_at = -_REFRESH_SECONDS
        self._refreshed_at = time.monotonic()  # the last completed refresh
        self._refresh_lock = threading.Lock()

    def snapshot(self) -> Snapshot:
        """Query all servers in parallel. The slow metrics are refreshed in the background, for the next scrape."""
        vitals = dict[str, ServerStats]()

        def probe(name: str) -> NodeStatus:
            endpoint = self._cluster.runtime.endpoint(name)
            try:
                server, vitals[name] = self._connections[name].fetch()
            except Unanswered as error:
                return Unreachable(
                    name=name,
                    endpoint=endpoint,
                    service=self._cluster.runtime.state(name),
                    reason=error.message,
                    kind=error.kind,
                    code=error.code,
                )
            return Reachable(name=name, endpoint=endpoint, service=self._service(name), server=server)

        observed = ClusterStatus(tuple(self._pool.map(probe, self._connections)), SYSTEM_CLOCK.now())
        self._read_audit_trail()
        if time.monotonic() - self._refreshed_at > _STALE_SECONDS:
            self._slow = None  # stale, for example because Docker does not answer
        if time.monotonic() - self._refresh_started_at >= scaled(_REFRESH_SECONDS) and not self._refresh_lock.locked():
            threading.Thread(target=self.refresh_slow_metrics, daemon=True).start()  # may hang, as on a network disk
        return Snapshot(
            spec=self._cluster.project.spec,
            status=observed,
            vitals=vitals,
            paused=guard_hold.paused(self._cluster.project) is not None,
            failovers=self._history.failovers.copy(),
            failed_over_at=self._history.last,
            drilled_at=self._cluster.project.last_drill_at(),
            slow=self._slow,
        )

    def _service(self, name: str) -> ServiceState:
        """The state of a reachable node. Conditions that last until an operator acts come from the slow metrics."""
        if not (slow := self._slow):
            return ServiceState(State.RUNNING)
        cached = slow.assessment.status.node(name).service
        return ServiceState(
            State.RUNNING, image=cached.image, files_missing=cached.files_missing, intruder=cached.intruder
        )

    def close(self) -> None:
        self._pool.shutdown(cancel_futures=True)
        for connection in self._connections.values():
            connection.close()

    def _read_audit_trail(self) -> None:
        history = self._history
        for event in self._cluster.project.events(history.until):
            if event.at <= history.until:
                continue
            history.until, self._refresh_started_at = (
                event.at,
                -_REFRESH_SECONDS,
            )  # the event may have changed the slow metrics
            if initiator := _FAILOVERS.get(event.action):
                history.failovers[initiator, event.outcome] += 1
                history.last = event.at if event.outcome == "done" else history.last

    def refresh_slow_metrics(self) -> None:
        """Refresh the slow metrics for the next snapshot."""
        with self._refresh_lock:
            self._refresh_started_at = time.monotonic()
            try:
                found = status.observe(self._cluster)
            except HaopError:  # Docker may be restarting: keep the previous values
                return
            backups = self._slow.backups if self._slow else None
            with suppress(HaopError):  # backups may be disabled; an unreachable service is a finding
                backups = backup.health(self._cluster)
            nodes = [node.name for node in found.status.reachable]
            before = self._slow.disks if self._slow else {}
            disks = {name: self._cluster.runtime.disk(name) for name in nodes}
            expiries = certificate_expiry.examine(self._cluster)
            self._slow = SlowMetrics(
                assessment=found,
                backups=backups,
                pools=pooler.pools(self._cluster),
                drill=_drill(self._cluster),
                disks={**before, **{name: disk for name, disk in disks.items() if isinstance(disk, DiskFacts)}},
                certificates={name: expiry for name, expiry in expiries.items() if isinstance(expiry, datetime)},
            )
            self._refreshed_at = time.monotonic()


def _drill(cluster: Cluster) -> Mapping[str, float]:
    """The numeric fields of the last drill report, plus `passed`; empty if the report is damaged."""
    with suppress(OSError, ValueError, TypeError, KeyError):
        if path := cluster.project.last_drill_report():
            report = json.loads(path.read_text(encoding="utf-8"))
            passed = report["verdict"] == "passed"
            return {key: value for key, value in report.items() if isinstance(value, int | float)} | {"passed": passed}
    return {}
