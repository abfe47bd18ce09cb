"""What a scrape sees: the servers at that moment, and what costs more, at most a minute old."""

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
from psycopg.rows import dict_row

from haop.backup import commands as backup
from haop.backup.repository import Health
from haop.cluster import Cluster, certificate_expiry
from haop.cluster import disks as cluster_disks
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import PlaceSeen
from haop.model.health import assess, health
from haop.model.server import Server
from haop.model.service import Endpoint, ServiceState, State
from haop.model.status import ClusterStatus, NodeStatus, Reachable, Unreachable
from haop.monitoring.watcher import checkpoints_query
from haop.operations import status
from haop.operations.status import Assessment
from haop.pooler import feature as pooler
from haop.postgres import observe
from haop.postgres.connection import BoundedConnection, Login, Unanswered, failed, opened, query
from haop.project import guard_hold
from haop.system.clock import SYSTEM_CLOCK, scaled

_ANSWER_SECONDS = 2.0

_SELDOM_SECONDS, _STALE_SECONDS = 60.0, 300.0
_FAILOVERS = {"failover": "operator", "guard failover": "guard"}  # actions of the audit trail
_BEGINNING = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class Vitals:
    """What only an alert wants to know of a server. Counters begin when its statistics do."""

    connections: int
    connections_limit: int  # for roles without a reserved one
    transaction_id_age: int  # of the database that needs a vacuum most
    oldest_transaction_seconds: float
    deadlocks: int
    commits: int
    checkpoints_timed: int
    checkpoints_requested: int


class Patient:
    """One server, with a connection that is opened again after an error."""

    def __init__(self, endpoint: Endpoint, login: Login) -> None:
        self._endpoint = endpoint
        self._login = login
        self._link: BoundedConnection | None = None

    def ask(self) -> tuple[Server, Vitals]:
        """How it is, now.

        Raises:
            Unanswered: it does not answer; the next call connects again.
        """
        try:
            self._link = self._link or opened(
                self._endpoint, self._login, name="haop metrics", answer_seconds=_ANSWER_SECONDS
            )
            server = observe.ask(self._link)
            return server, _vitals(self._link, server.version_num // 10000)
        except psycopg.Error as error:
            self.close()
            raise failed(error) from error
        except Unanswered:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        if self._link is not None:
            self._link.close()
        self._link = None


def _vitals(link: BoundedConnection, major: int) -> Vitals:
    with link.cursor(row_factory=dict_row) as cursor:
        row = cursor.execute(query("monitoring/vitals")).fetchone()
        checkpoints = cursor.execute(query(checkpoints_query(major))).fetchone()
    assert row
    assert checkpoints
    return Vitals(**row, checkpoints_timed=checkpoints["timed"], checkpoints_requested=checkpoints["requested"])


@dataclass(frozen=True, slots=True, kw_only=True)
class SlowMetrics:
    """What costs more to see. Without an answer there is nothing."""

    assessment: Assessment  # all that `haop status` finds
    backups: Health | None
    disks: Mapping[str, PlaceSeen]  # of each node; of one that is down as it was
    certificates: Mapping[str, datetime]  # when that of each server ends
    pools: tuple[Mapping[str, str], ...]  # see `pooler.pools`
    drill: Mapping[str, float]  # the figures of the last one


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """Everything that the metrics are made of."""

    spec: ClusterSpec
    status: ClusterStatus
    vitals: Mapping[str, Vitals]  # of the nodes that answer
    paused: bool  # whether an operator has paused the guard
    failovers: Mapping[tuple[str, str], int]  # who, outcome
    failed_over_at: datetime | None
    drilled_at: datetime | None
    closer: SlowMetrics | None  # None: not looked yet

    @property
    def assessment(self) -> Assessment:
        """Like `haop status`; what is not about replication is at most a minute old."""
        findings = assess(self.spec, self.status)
        if not self.closer:
            return Assessment(self.status, findings, health(self.status, findings), {})
        then = self.closer.assessment
        known = assess(self.spec, then.status)
        findings += tuple(found for found in then.findings if found not in known)
        return Assessment(self.status, findings, health(self.status, findings), then.sidecars)


@dataclass(slots=True)
class _Past:
    """The audit trail, read once and then only what is new."""

    until: datetime = _BEGINNING
    failovers: Counter[tuple[str, str]] = field(default_factory=Counter)
    last: datetime | None = None


class Watcher:
    """Looks at one cluster, for one scrape at a time."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._patients = {
            node.name: Patient(cluster.runtime.endpoint(node.name), cluster.accounts.admin)
            for node in cluster.project.spec.nodes
        }
        self._pool = ThreadPoolExecutor(len(self._patients), thread_name_prefix="metrics")
        self._past = _Past()
        self._closer: SlowMetrics | None = None
        self._looked_at = -_SELDOM_SECONDS
        self._seen_at = time.monotonic()  # a closer look that has ended
        self._looking = threading.Lock()

    def look(self) -> Snapshot:
        """Ask all servers at once. What costs more is looked at afterwards, for the next scrape."""
        vitals = dict[str, Vitals]()

        def ask(name: str) -> NodeStatus:
            endpoint = self._cluster.runtime.endpoint(name)
            try:
                server, vitals[name] = self._patients[name].ask()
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

        observed = ClusterStatus(tuple(self._pool.map(ask, self._patients)), SYSTEM_CLOCK.now())
        self._read_trail()
        if time.monotonic() - self._seen_at > _STALE_SECONDS:
            self._closer = None  # Docker does not answer, say: nothing is known any more
        if time.monotonic() - self._looked_at >= scaled(_SELDOM_SECONDS) and not self._looking.locked():
            threading.Thread(target=self.look_closer, daemon=True).start()  # it may hang, as a network's disk does
        return Snapshot(
            spec=self._cluster.project.spec,
            status=observed,
            vitals=vitals,
            paused=guard_hold.paused(self._cluster.project) is not None,
            failovers=self._past.failovers.copy(),
            failed_over_at=self._past.last,
            drilled_at=self._cluster.project.last_drill_at(),
            closer=self._closer,
        )

    def _service(self, name: str) -> ServiceState:
        """Of a node that answers. What lasts until an operator acts is known from the closer look."""
        if not (closer := self._closer):
            return ServiceState(State.RUNNING)
        then = closer.assessment.status.node(name).service
        return ServiceState(State.RUNNING, image=then.image, files_missing=then.files_missing, intruder=then.intruder)

    def close(self) -> None:
        """Close the connections."""
        self._pool.shutdown(cancel_futures=True)
        for patient in self._patients.values():
            patient.close()

    def _read_trail(self) -> None:
        past = self._past
        for event in self._cluster.project.events(past.until):
            if event.at <= past.until:
                continue
            past.until, self._looked_at = event.at, -_SELDOM_SECONDS  # it may have changed what a closer look shows
            if who := _FAILOVERS.get(event.action):
                past.failovers[who, event.outcome] += 1
                past.last = event.at if event.outcome == "done" else past.last

    def look_closer(self) -> None:
        """Look at what costs more; the next look has it."""
        with self._looking:
            self._looked_at = time.monotonic()
            try:
                found = status.observe(self._cluster)
            except HaopError:  # Docker may be restarting: the last look counts until then
                return
            backups = self._closer.backups if self._closer else None
            with suppress(HaopError):  # there may be none; a service that does not answer is a finding
                backups = backup.health(self._cluster)
            nodes = [node.name for node in found.status.reachable]
            before = self._closer.disks if self._closer else {}
            places = {name: cluster_disks.inspect(self._cluster, name) for name in nodes}
            ends = certificate_expiry.examine(self._cluster)
            self._closer = SlowMetrics(
                assessment=found,
                backups=backups,
                pools=pooler.pools(self._cluster),
                drill=_drill(self._cluster),
                disks={**before, **{name: place for name, place in places.items() if isinstance(place, PlaceSeen)}},
                certificates={name: end for name, end in ends.items() if isinstance(end, datetime)},
            )
            self._seen_at = time.monotonic()


def _drill(cluster: Cluster) -> Mapping[str, float]:
    """The numbers of the last drill's report by their keys, and whether it has `passed`; none if it is damaged."""
    with suppress(OSError, ValueError, TypeError, KeyError):
        if path := cluster.project.last_drill_report():
            report = json.loads(path.read_text(encoding="utf-8"))
            passed = report["verdict"] == "passed"
            return {key: value for key, value in report.items() if isinstance(value, int | float)} | {"passed": passed}
    return {}
