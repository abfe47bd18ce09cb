"""Observes a cluster for metrics and notifications: the servers at once, expensive checks in the background."""

import json
import math
import platform
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import takewhile
from typing import NamedTuple

import psycopg

from haop.addons.pooler import feature as pooler
from haop.backup import commands as backup
from haop.backup.repository import Health
from haop.clients.postgres import examine, observe, stats
from haop.clients.postgres.connection import BoundedConnection, Unanswered, open_session, statement_failure
from haop.clients.postgres.stats import ServerStats
from haop.core.cluster import Cluster, certificate_expiry, hazards, trends
from haop.core.engines import blindness
from haop.core.operations import status
from haop.core.operations.status import Assessment
from haop.core.project import Event, guard_hold
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Contact, Stage
from haop.errors import HaopError
from haop.model.catalogue import inhibition
from haop.model.config.spec import ClusterSpec
from haop.model.finding import NOT_EXAMINED, Finding, Severity, not_examined
from haop.model.health import assess, commits_wait, health
from haop.model.restore_limits import UNKNOWN_LIMIT, RestoreLimits
from haop.model.server import Server
from haop.model.service import DiskFacts, Endpoint, ServiceState, State
from haop.model.settings import ARCHIVE
from haop.model.status import ClusterStatus, NodeStatus, Reachable, Unreachable
from haop.model.text import one_line
from haop.monitoring import expected, messages, tracker
from haop.monitoring.expected import NOTHING, Expected
from haop.monitoring.observation import Observation
from haop.system.clock import SYSTEM_CLOCK, scaled

_ANSWER_SECONDS, _LOGIN_SECONDS = 2.0, 15.0

_REFRESH_SECONDS, _STALE_SECONDS = 60.0, 300.0
_TROUBLED_SECONDS = 15.0  # between refreshes while there is a problem, so that a short one raises no alert
_SOONEST_SECONDS = 2.0
_FAILOVERS = {"failover", "guard failover"}  # actions of the audit trail
# The persistent connections of the sampler hide these.
_REFUSALS = {"connections-full", "refuses-haop", "port-blocked"}
_SECOND_WRITERS = {"fence-broken", "two-primaries"}
_OF_SOURCE = {"source-no-primary", "source-silent", "source-stopped"}
_COLLATION = "collation-changed"

type Topology = frozenset[tuple[str, str]]  # the nodes that answer, with their roles


class _ServerConnection:
    """A persistent connection to one server, reopened after an error."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self._spec, self._name = cluster.project.spec, name
        self._login = cluster.accounts.admin
        self._link: BoundedConnection | None = None
        self._reads_stats = True
        self.asked_at = -math.inf  # the last time that `fetch` has queried the server

    def fetch(self, endpoint: Endpoint) -> tuple[Server, ServerStats | None]:
        """The server's current state, and its statistics unless nobody needs them.

        Raises:
            Unanswered: the server does not answer; the next call reconnects.
        """
        self.asked_at = time.monotonic()
        try:
            if not self._link:
                self._link = open_session(endpoint, self._login, name="haop metrics", answer_seconds=_ANSWER_SECONDS)
                observe.require_node(self._link, self._spec, self._name)
                self._link.prepare_threshold = 1  # planning is most of the cost of these queries
            server = observe.server_state(self._link)
            return server, stats.read(self._link, server.version_num // 10000) if self._reads_stats else None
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

    def forget_answer(self) -> None:
        """Make the next `fetch` query the server, as that of this class always does."""


class _BriefConnection(_ServerConnection):
    """Keeps no session, for which the shutdown of a user's container might wait.

    A login costs the server much more than the queries, so an answer serves for some seconds. Only the metrics need
    the statistics, and they call `forget_answer` first.
    """

    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(cluster, name)
        self._last: tuple[Endpoint, float, tuple[Server, ServerStats | None]] | None = None
        self._reads_stats = False

    def fetch(self, endpoint: Endpoint) -> tuple[Server, ServerStats | None]:
        last, now = self._last, time.monotonic()
        if not (last and last[0] == endpoint and now - last[1] < scaled(_LOGIN_SECONDS)):
            self._last = None
            with closing(self):
                last = self._last = endpoint, now, super().fetch(endpoint)
        return last[2]

    def forget_answer(self) -> None:
        self._last, self._reads_stats = None, True


@dataclass(frozen=True, slots=True, kw_only=True)
class SlowMetrics:
    """Expensive metrics, refreshed once a minute; None or empty if unavailable."""

    assessment: Assessment  # all findings of `haop status`
    hazards: tuple[Finding, ...]  # the errors that `haop doctor` finds in the servers
    topology: Topology  # when the refresh began
    backups: Health | None
    disks: Mapping[str, DiskFacts]  # per node; the last known values for a node that is down
    certificates: Mapping[str, datetime]  # the expiry time per server
    pools: tuple[Mapping[str, str], ...]  # see `pooler.pools`
    drill: Mapping[str, float]  # the measurements of the last drill
    expected: Expected = NOTHING  # during the refresh


class HostNews(NamedTuple):
    """What the hosts' reports add to the messages. The metrics have none of it."""

    stopped: tuple[Finding, ...] = ()  # the hosts that answer, but run no service of the cluster
    returns: tuple[Event, ...] = ()  # of the hosts that were down
    application: str | None = None
    application_hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The input of all metrics."""

    spec: ClusterSpec
    status: ClusterStatus
    vitals: Mapping[str, ServerStats]  # of the nodes that answer
    paused: bool  # whether an operator has paused the guard
    events: tuple[Event, ...]  # all failovers, and the other events that the notifier needs; oldest first
    drilled_at: datetime | None
    slow: SlowMetrics | None  # None before the first refresh, or if stale
    silent_hosts: tuple[Finding, ...] = ()  # at this moment
    of_hosts: HostNews = field(default_factory=HostNews)
    contact: Contact | None = None  # with the other machine
    has_yielded: bool = False  # the other machine takes the writes, so the nodes are fenced on purpose
    expected: Expected = NOTHING
    is_overdue: bool  # refreshes have failed or hung for minutes

    @property
    def findings(self) -> tuple[Finding, ...]:
        """The findings of `haop status`, and the hazards."""
        own = (each for each in self._status_findings if each.code != _COLLATION)  # the hazards have it
        return (*own, *(slow.hazards if (slow := self._current_slow) else ()))

    @property
    def _expected(self) -> Expected:
        """The kinds of findings that planned work explains, now or at the last refresh.

        Findings from the time of the work outlast it until the next refresh.
        """
        return self.expected | slow.expected if (slow := self._current_slow) else self.expected

    @property
    def _source(self) -> str | None:
        """The other machine, if it takes the writes. The guard of a former source has the whole spec at first."""
        contact = self.contact
        return contact.peer if contact and (self.spec.follows or contact.own.stage is Stage.FOLLOWER) else None

    @property
    def _status_findings(self) -> tuple[Finding, ...]:
        """The findings of `haop status`; except for replication and hosts they may be up to a minute old."""
        findings = (*assess(self.spec, self.status), *self.silent_hosts)
        if self.has_yielded:
            findings = tuple(finding for finding in findings if finding.code in _SECOND_WRITERS)
        if self.is_overdue:
            return (*findings, not_examined("everything but the replication", "haop status fails or hangs"))
        if not (slow := self._current_slow):
            return findings
        cached = slow.assessment
        if not any(finding.code == "no-primary" for finding in cached.findings):  # it may only refuse haop
            findings = tuple(finding for finding in findings if finding.code != "no-primary")
        replaced = [each for each in assess(self.spec, cached.status) if each.code not in _REFUSALS]
        if self.status.blocked:
            replaced += [each for each in cached.findings if each.code == "port-blocked"]
        if _hears_primary(self.contact):  # on a loaded machine a refresh takes longer than the delay of their alert
            replaced += [each for each in cached.findings if each.code in _OF_SOURCE]
        findings += tuple(each for each in cached.findings if each not in replaced)
        return tuple(dict.fromkeys(inhibition.apply(findings)))

    @property
    def assessment(self) -> Assessment:
        findings = tuple(sorted(self._status_findings, key=lambda finding: list(Severity).index(finding.severity)))
        sidecars = self.slow.assessment.sidecars if self.slow else {}
        found = health(self.status, findings, follows=self.spec.follows)
        files_at = self.slow.assessment.files_backed_up_at if self.slow else None
        offsite = self.slow.assessment.offsite if self.slow else None
        restorable = self.slow.assessment.restorable if self.slow else RestoreLimits(UNKNOWN_LIMIT, None)
        return Assessment(self.status, findings, found, sidecars, self.contact, files_at, restorable, offsite)

    @property
    def is_complete(self) -> bool:
        """Whether every check has run against the present primary."""
        slow = self._current_slow
        has_gap = not slow or any(
            finding.code == NOT_EXAMINED for finding in (*slow.assessment.findings, *slow.hazards)
        )
        return (self.status.primary is not None or self.spec.follows) and not has_gap

    @property
    def failovers(self) -> list[Event]:
        return [event for event in self.events if event.action in _FAILOVERS]

    @property
    def observation(self) -> Observation:
        primary, now = self.status.primary, SYSTEM_CLOCK.now()
        spec, news = self.spec, self.of_hosts
        services = (
            (*(node.name for node in spec.nodes), *spec.sidecars, *spec.watchers_and_tunnels) if spec.hosts else ()
        )
        return Observation(
            machine=", ".join(host.name for host in self.spec.hosts.machines) or platform.node(),
            hosts={name: self.spec.host_of(name) for name in services},
            findings=self._expected.others((*self.findings, *news.stopped)),
            events=tuple(event for event in (*self.events, *news.returns) if now - event.at < tracker.RECENT),
            application=news.application,
            application_hosts=news.application_hosts,
            primary=primary.name if primary else None,
            commits_wait=bool(primary and commits_wait(self.spec, primary.server)),
            complete=self.is_complete and self._expected == NOTHING,
            source=self._source,
        )

    @property
    def _current_slow(self) -> SlowMetrics | None:
        """The slow metrics; None if a node has failed, returned or changed its role since their refresh."""
        return self.slow if self.slow and self.slow.topology == _topology(self.status) else None


def _topology(observed: ClusterStatus) -> Topology:
    return frozenset((node.name, node.server.role) for node in observed.reachable)


def _archive_session(observed: ClusterStatus) -> int | None:
    """The process that sends WAL to an archive without a slot. That archive connects again after a gap."""
    return sender.pid if (sender := observed.sender(ARCHIVE)) else None


def _hears_primary(contact: Contact | None) -> bool:
    theirs = contact.theirs if contact and not contact.is_silent else None
    return bool(theirs and theirs.stage is Stage.SOURCE and theirs.position)


def _standing(contact: Contact | None) -> tuple[object, ...]:
    """What the findings about the other machine depend on."""
    if not (contact and contact.theirs):
        return ()
    servers = (each.position and each.position.is_streaming for each in (contact.own, contact.theirs))
    theirs = contact.theirs
    return contact.is_silent, contact.own.stage, theirs.stage, theirs.work, theirs.configuration, *servers


class Sampler:
    """Takes snapshots of one cluster. With `stores_trends`, its refreshes also store the samples of `trends`."""

    def __init__(self, cluster: Cluster, *, stores_trends: bool = False) -> None:
        self._cluster, self._stores_trends = cluster, stores_trends
        self.trends_stored_at = -math.inf
        kind = _ServerConnection if cluster.deployment.manages_nodes else _BriefConnection
        self._connections = {node.name: kind(cluster, node.name) for node in cluster.project.spec.nodes}
        self._pool = ThreadPoolExecutor(len(self._connections), thread_name_prefix="metrics")
        self.archive_seen_at = -math.inf  # the last time that the archive was seen to receive WAL
        self._events: dict[str, Event] = {}
        self._newest_event: str | None = None
        self._slow: SlowMetrics | None = None
        self._backup_answers: dict[str, str] = {}  # of one refresh, which asks each service once
        self._is_outdated = True  # an event may have changed the slow metrics
        self._refresh_started_at = -_REFRESH_SECONDS
        self._refreshed_at = time.monotonic()  # the last completed refresh
        self._awaited_since: float | None = None  # the first attempt after it
        self._standing: tuple[object, ...] = ()  # at the last snapshot
        self._work_began_at: float | None = None
        self._expected_in_refresh = NOTHING
        self._snapshot_lock, self._refresh_lock = threading.Lock(), threading.Lock()

    def snapshot(self) -> Snapshot:
        """Query all servers in parallel. The slow metrics are refreshed in the background, for a later snapshot."""
        with self._snapshot_lock:
            self._read_events()  # first, so that the message of a failover describes the time after it
            vitals = dict[str, ServerStats]()
            observed = self._observe(vitals)
            if observed.sender(ARCHIVE):
                self.archive_seen_at = min(each.asked_at for each in self._connections.values())
            if time.monotonic() - self._refreshed_at > _STALE_SECONDS:
                self._slow = None  # for example because Docker does not answer
            is_overdue = time.monotonic() - (self._awaited_since or time.monotonic()) > _STALE_SECONDS
            project = self._cluster.project
            contact = pairing.read_contact(project.records) if project.spec.has_link else None
            stage = pairing.stage_of(project.records) if project.spec.has_link else None
            planned = self._expected()
            self._expected_in_refresh |= planned
            if (standing := (planned, _archive_session(observed), *_standing(contact))) != self._standing:
                self._standing, self._is_outdated = standing, True
            if self._refresh_is_due(topology := _topology(observed)):
                self._is_outdated, self._awaited_since = False, self._awaited_since or time.monotonic()
                # It may hang, as on a network disk.
                threading.Thread(target=self.refresh_slow_metrics, args=(topology,), daemon=True).start()
            return Snapshot(
                spec=self._cluster.project.spec,
                status=observed,
                vitals=vitals,
                paused=self._is_paused(),
                events=tuple(self._events.values()),
                drilled_at=self._cluster.project.last_drill_at(),
                slow=self._slow,
                contact=contact,
                has_yielded=bool(stage and not stage.claims_writes and not project.spec.follows),
                expected=planned,
                is_overdue=is_overdue,
            )

    def forget_answers(self) -> None:
        """Make the next snapshot query every server. Prometheus computes rates, which an old counter would distort."""
        for connection in self._connections.values():
            connection.forget_answer()

    def _expected(self) -> Expected:
        found, now = expected.of_planned_work(self._cluster.project), time.monotonic()
        began_at = self._work_began_at or now
        self._work_began_at = None if found == NOTHING else began_at
        return found.after(now - began_at)

    def events_after(self, known: str | None) -> Sequence[Event]:
        """At least the events that were recorded after the one with that id; oldest first."""
        return [*takewhile(lambda event: messages.event_id(event) != known, self._cluster.project.newest_events())][
            ::-1
        ]

    def assessment(self) -> Assessment:
        return status.observe(replace(self._cluster, backup_answers=self._backup_answers))

    def _observe(self, vitals: dict[str, ServerStats]) -> ClusterStatus:
        def once() -> ClusterStatus:
            vitals.clear()
            nodes = tuple(self._pool.map(lambda name: self._probe(name, vitals), self._connections))
            return ClusterStatus(nodes, SYSTEM_CLOCK.now())

        cluster = self._cluster
        if not cluster.deployment.has_service_network:
            return once()
        return blindness.observe(once, cluster.runtime, cluster.engine.role_on_disk)

    def _probe(self, name: str, vitals: dict[str, ServerStats]) -> NodeStatus:
        endpoint = self._cluster.runtime.endpoint(name)
        try:
            server, found = self._connections[name].fetch(endpoint)
        except Unanswered as error:
            try:
                if not endpoint.port:  # libpq has made no attempt, and only the engine knows why
                    return self._cluster.engine.observe().node(name)
                service = self._cluster.runtime.state(name)
            except (HaopError, OSError) as problem:  # an outage must be reported without Docker, too
                service = ServiceState(State.UNKNOWN, remark=str(problem))
            return Unreachable(
                name=name,
                endpoint=endpoint,
                service=service,
                reason=error.message,
                kind=error.kind,
                code=error.code,
                had_session=error.had_session,
            )
        if found:
            vitals[name] = found
        return Reachable(name=name, endpoint=endpoint, service=self._service(name), server=server)

    def _is_paused(self) -> bool:
        """Return whether automatic failover is paused.

        Patroni's pause is known only from its finding.
        """
        if self._cluster.deployment.has_guard:
            return guard_hold.current_pause(self._cluster.project) is not None
        return bool(self._slow and any(each.code == "guard-paused" for each in self._slow.assessment.findings))

    def _refresh_is_due(self, topology: Topology) -> bool:
        if not self._slow or self._is_outdated or self._slow.topology != topology:
            seconds = _SOONEST_SECONDS
        elif self._slow.hazards or any(each.severity is not Severity.INFO for each in self._slow.assessment.findings):
            seconds = scaled(_TROUBLED_SECONDS)
        else:
            seconds = scaled(_REFRESH_SECONDS)
        return time.monotonic() - self._refresh_started_at >= seconds and not self._refresh_lock.locked()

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

    def _read_events(self) -> None:
        events = self.events_after(self._newest_event)
        for event in events:
            if messages.is_notified(event) or event.action in {*_FAILOVERS, tracker.DRILL_ACTION}:
                self._events.setdefault(messages.event_id(event), event)
        if events and (newest := messages.event_id(events[-1])) != self._newest_event:
            self._newest_event, self._is_outdated = newest, True

    def refresh_slow_metrics(self, topology: Topology | None = None) -> None:
        """Refresh the slow metrics for the next snapshot."""
        with self._refresh_lock, self._cluster.accounts.sessions.reusing():
            self._refresh_started_at, self._expected_in_refresh = time.monotonic(), self._expected()
            self._backup_answers.clear()
            try:
                sampled = self._store_trends() if topology else {}  # a silent server would delay its own alert
                found = self.assessment()
            except HaopError, OSError:  # Docker may be restarting: keep the previous values
                return
            backups = self._slow.backups if self._slow else None
            with suppress(HaopError, OSError):  # backups may be disabled; an unreachable service is a finding
                backups = backup.health(replace(self._cluster, backup_answers=self._backup_answers))
            nodes = [node.name for node in found.status.reachable]
            before = self._slow.disks if self._slow else {}
            measured = {name: sampled.get(name) or self._cluster.runtime.disk(name) for name in nodes}
            disks = {**before, **{name: disk for name, disk in measured.items() if isinstance(disk, DiskFacts)}}
            expiries = certificate_expiry.examine(self._cluster)
            self._slow = SlowMetrics(
                assessment=found,
                hazards=self._hazards(found, disks),
                topology=_topology(found.status) if topology is None else topology,
                backups=backups,
                pools=pooler.pools(self._cluster),
                drill=_drill(self._cluster),
                expected=self._expected_in_refresh,
                disks=disks,
                certificates={name: expiry for name, expiry in expiries.items() if isinstance(expiry, datetime)},
            )
            self._refreshed_at, self._awaited_since = time.monotonic(), None

    def _store_trends(self) -> Mapping[str, DiskFacts]:
        """Store a sample if one is due, and return its disks. That saves a login, and a program in the container."""
        now = self._refresh_started_at
        if not self._stores_trends or now - self.trends_stored_at < scaled(trends.INTERVAL_SECONDS):
            return {}
        self.trends_stored_at = now
        return trends.sample(self._cluster).disks

    def is_upgrading(self, found: Assessment) -> bool:
        return any(finding.code == "upgrade-running" for finding in found.findings)

    def _hazards(self, found: Assessment, disks: Mapping[str, DiskFacts]) -> tuple[Finding, ...]:
        """Return the hazards of the reachable servers and of their data directories.

        What cannot be examined is a finding or keeps its last ones, because a missing finding counts as solved.
        """
        spec, login, observed = self._cluster.project.spec, self._cluster.accounts.admin, found.status
        sessions, servers, gaps = self._cluster.accounts.sessions, {}, []
        for node in observed.reachable:
            try:
                servers[node.name] = examine.server_facts(node.endpoint, login, spec.database, sessions)
            except (HaopError, psycopg.Error) as error:
                gaps.append(not_examined(f"the settings of {node.name}", one_line(str(error))))
        new = (
            *hazards.of_servers(spec, servers, observed.primary.name if observed.primary else None),
            *(each for name in servers if name in disks for each in hazards.of_data_directory(name, disks[name])),
        )
        # An upgrade rebuilds the indexes itself, after it has restarted the nodes on the new library.
        is_upgrading = self.is_upgrading(found)
        unknown = {name for name, server in servers.items() if is_upgrading or server.closed}
        before = self._slow.hazards if self._slow else ()
        kept = (each for each in before if each.code == _COLLATION and each.node in unknown)
        errors = (it for it in new if it.severity is Severity.ERROR and not (is_upgrading and it.code == _COLLATION))
        return tuple(dict.fromkeys((*errors, *kept, *gaps)))


def _drill(cluster: Cluster) -> Mapping[str, float]:
    """The numeric fields of the last drill report, plus `passed`; empty if the report is damaged."""
    with suppress(OSError, ValueError, TypeError, KeyError):
        if path := cluster.project.last_drill_report():
            report = json.loads(path.read_text(encoding="utf-8"))
            passed = report["verdict"] == "passed"
            return {key: value for key, value in report.items() if isinstance(value, int | float)} | {"passed": passed}
    return {}
