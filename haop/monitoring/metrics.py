"""The Prometheus metrics, and a Grafana dashboard of them."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from haop.backup.config import Archive
from haop.clients.postgres.stats import ServerStats
from haop.model.config.spec import Durability
from haop.model.health import sync_nodes
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.server import Role, Server
from haop.model.status import Reachable
from haop.monitoring.messages import TEST_ACTION
from haop.monitoring.snapshot import Snapshot
from haop.system.clock import SYSTEM_CLOCK

# Labels and a value; without a value there is no series.
type Samples = Iterable[tuple[Mapping[str, str], float | None]]

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_TEST_SECONDS = 60
_WIDTH = 24  # of Grafana's grid


@dataclass(frozen=True, slots=True)
class Metric:
    """One metric: all its series."""

    name: str  # ends in _total for a counter
    help: str
    labels: tuple[str, ...]
    samples: Callable[[Snapshot], Samples]

    @property
    def is_counter(self) -> bool:
        """Whether it is a counter, and not a gauge."""
        return self.name.endswith("_total")


def _one(value: Callable[[Snapshot], float | None]) -> Callable[[Snapshot], Samples]:
    return lambda snapshot: [({}, value(snapshot))]


def _servers(value: Callable[[Server], float | None]) -> Callable[[Snapshot], Samples]:
    """One sample per reachable node."""
    return lambda snapshot: (({"node": node.name}, value(node.server)) for node in snapshot.status.reachable)


def _vitals(value: Callable[[ServerStats], float]) -> Callable[[Snapshot], Samples]:
    return lambda snapshot: (({"node": name}, value(vitals)) for name, vitals in snapshot.vitals.items())


def _standbys(value: Callable[[Snapshot, str], float | None]) -> Callable[[Snapshot], Samples]:
    """One sample per node except the primary, including unreachable nodes."""

    def samples(snapshot: Snapshot) -> Samples:
        primary = snapshot.status.primary
        others = (node.name for node in snapshot.status.nodes if node is not primary)
        return (({"node": name}, value(snapshot, name)) for name in others)

    return samples


def _lag_bytes(snapshot: Snapshot, name: str) -> float | None:
    node = snapshot.status.node(name)
    # A configured replay delay does not count as lag.
    return snapshot.status.lag_bytes(node) if isinstance(node, Reachable) and not node.server.replay_hold else None


def _lag_seconds(server: Server) -> float | None:
    return server.lag_seconds if server.role is Role.STANDBY else None


def _synchronous(snapshot: Snapshot) -> float | None:
    if snapshot.spec.durability is not Durability.SYNC or not snapshot.status.primary:
        return None
    return len(sync_nodes(snapshot.spec, snapshot.status.primary.server))


def _slots(value: str) -> Callable[[Snapshot], Samples]:
    def samples(snapshot: Snapshot) -> Samples:
        for node in snapshot.status.reachable:
            for slot in node.server.slots:
                yield {"node": node.name, "slot": slot.name}, float(getattr(slot, value))

    return samples


def _failovers(snapshot: Snapshot) -> Samples:
    """Yield the number of failovers by initiator and outcome; Patroni's failovers count as the guard's."""
    counts = Counter(
        ("guard" if event.action.startswith("guard") or event.actor == "patroni" else "operator", event.outcome)
        for event in snapshot.failovers
    )
    for initiator in ("guard", "operator"):
        for outcome in ("done", "failed"):
            yield {"by": initiator, "outcome": outcome}, counts[initiator, outcome]


def _last_failover(snapshot: Snapshot) -> float | None:
    return max((event.at.timestamp() for event in snapshot.failovers if event.outcome == "done"), default=None)


def _is_tested(snapshot: Snapshot) -> float:
    tests = (event.at for event in snapshot.events if event.action == TEST_ACTION)
    return any((SYSTEM_CLOCK.now() - at).total_seconds() < _TEST_SECONDS for at in tests)


def _findings(snapshot: Snapshot) -> Samples:
    for code, severity, node in dict.fromkeys((each.code, each.severity, each.node) for each in snapshot.findings):
        yield {"code": code, "severity": str(severity), "node": node or ""}, 1


def _disks(value: str) -> Callable[[Snapshot], Samples]:
    def samples(snapshot: Snapshot) -> Samples:
        for name, disk in (snapshot.slow.disks if snapshot.slow else {}).items():
            yield {"node": name}, float(getattr(disk, value))

    return samples


def _certificates(snapshot: Snapshot) -> Samples:
    for name, end in (snapshot.slow.certificates if snapshot.slow else {}).items():
        yield {"server": name}, end.timestamp()


def _scheduled(snapshot: Snapshot) -> bool:
    archive = snapshot.spec.sidecars.get(Archive.name)
    return isinstance(archive, Archive) and bool(archive.times)


def _file_backup(snapshot: Snapshot) -> Samples:
    if snapshot.slow and (at := snapshot.slow.assessment.files_backed_up_at):
        yield {}, _seconds(at)


def _offsite(value: Callable[[OffsiteVerdict], float | None]) -> Callable[[Snapshot], Samples]:
    return _one(
        lambda snapshot: value(found) if snapshot.slow and (found := snapshot.slow.assessment.offsite) else None
    )


def _offsite_answers(snapshot: Snapshot) -> Samples:
    if snapshot.slow and (verdict := snapshot.slow.assessment.offsite):
        yield from (({"answer": str(each)}, float(each is verdict.answer)) for each in OffsiteAnswer)


def _backups(value: str) -> Callable[[Snapshot], Samples]:
    def samples(snapshot: Snapshot) -> Samples:
        if snapshot.slow and snapshot.slow.backups:
            found = getattr(snapshot.slow.backups, value)
            yield {}, _seconds(found) if isinstance(found, datetime) else found

    return samples


def _drill(key: str) -> Callable[[Snapshot], Samples]:
    return _one(lambda snapshot: snapshot.slow.drill.get(key) if snapshot.slow else None)


def _pools(column: str) -> Callable[[Snapshot], Samples]:
    def samples(snapshot: Snapshot) -> Samples:
        if not snapshot.slow:
            return ()
        return ((pool, float(pool[column])) for pool in snapshot.slow.pools)

    return samples


def _seconds(moment: datetime | None) -> float | None:
    return moment.timestamp() if moment else None


_NODE, _POOL = ("node",), ("pooler", "database", "user")
METRICS = (
    Metric(
        "haop_primaries",
        "Nodes that accept writes. Should be 1.",
        (),
        _one(lambda snapshot: len(snapshot.status.primaries)),
    ),
    Metric(
        "haop_node_up",
        "Whether the server of a node answers.",
        _NODE,
        lambda snapshot: (({"node": node.name}, float(isinstance(node, Reachable))) for node in snapshot.status.nodes),
    ),
    Metric(
        "haop_node_primary",
        "Whether a node that answers is a primary.",
        _NODE,
        _servers(lambda server: float(server.role is Role.PRIMARY)),
    ),
    Metric(
        "haop_standby_streaming",
        "Whether a node that is not the primary streams from it.",
        _NODE,
        _standbys(lambda snapshot, name: float(snapshot.status.streams(name, from_elsewhere=snapshot.spec.follows))),
    ),
    Metric(
        "haop_replication_lag_bytes",
        "WAL that the primary has written and a standby has not replayed.",
        _NODE,
        _standbys(_lag_bytes),
    ),
    Metric(
        "haop_replication_lag_seconds",
        "Age of the last replayed transaction, while a standby has WAL left to replay.",
        _NODE,
        _servers(_lag_seconds),
    ),
    Metric(
        "haop_follower_lag_bytes",
        "WAL that the source has written and the follower on the other machine has not replayed.",
        (),
        _one(lambda snapshot: snapshot.contact.lag_bytes if snapshot.contact else None),
    ),
    Metric(
        "haop_follower_lag_seconds",
        "Age of the oldest WAL that the follower has not replayed.",
        (),
        _one(lambda snapshot: snapshot.contact.lag_seconds if snapshot.contact else None),
    ),
    Metric(
        "haop_follower_files_age_seconds",
        "Age of the follower's last complete copy of the application's files.",
        (),
        _one(lambda snapshot: snapshot.contact.files_age_seconds(time.time()) if snapshot.contact else None),
    ),
    Metric(
        "haop_other_machine_seen_timestamp_seconds",
        "When source and follower have last been in contact.",
        (),
        _one(lambda snapshot: snapshot.contact.seen_at if snapshot.contact else None),
    ),
    Metric(
        "haop_synchronous_standbys", "With durability sync: standbys that confirm each commit.", (), _one(_synchronous)
    ),
    Metric(
        "haop_wal_position_bytes_total",
        "End of the WAL: written by a primary, replayed by a standby.",
        _NODE,
        _servers(lambda server: server.lsn.position),
    ),
    Metric("haop_slot_active", "Whether a replication slot is in use.", ("node", "slot"), _slots("active")),
    Metric(
        "haop_slot_retained_bytes", "WAL that a replication slot keeps.", ("node", "slot"), _slots("retained_bytes")
    ),
    Metric("haop_connections", "Client connections.", _NODE, _vitals(lambda vitals: vitals.connections)),
    Metric(
        "haop_connections_limit",
        "Connections available to ordinary roles.",
        _NODE,
        _vitals(lambda vitals: vitals.connections_limit),
    ),
    Metric("haop_commits_total", "Committed transactions.", _NODE, _vitals(lambda vitals: vitals.commits)),
    Metric("haop_deadlocks_total", "Deadlocks detected.", _NODE, _vitals(lambda vitals: vitals.deadlocks)),
    Metric(
        "haop_oldest_transaction_seconds",
        "Age of the oldest open transaction of a client.",
        _NODE,
        _vitals(lambda vitals: vitals.oldest_transaction_seconds),
    ),
    Metric(
        "haop_transaction_id_age",
        "Transactions since the oldest unfrozen one; at 2 billion, writes stop.",
        _NODE,
        _vitals(lambda vitals: vitals.transaction_id_age),
    ),
    Metric(
        "haop_checkpoints_total",
        "Checkpoints by cause: timed, or requested because of WAL volume.",
        ("node", "cause"),
        lambda snapshot: (
            ({"node": name, "cause": cause}, getattr(vitals, f"checkpoints_{cause}"))
            for name, vitals in snapshot.vitals.items()
            for cause in ("timed", "requested")
        ),
    ),
    Metric(
        "haop_archive_command_failing",
        "Whether archive_command has failed for the last WAL file.",
        _NODE,
        _servers(lambda server: float(bool(server.archiving and server.archiving.failing))),
    ),
    Metric(
        "haop_disk_free_bytes",
        "Free space on the disk of a node's data; at most a minute old.",
        _NODE,
        _disks("free_bytes"),
    ),
    Metric("haop_disk_size_bytes", "Size of the disk of a node's data.", _NODE, _disks("size_bytes")),
    Metric(
        "haop_certificate_expiry_timestamp_seconds",
        "When a server's certificate expires.",
        ("server",),
        _certificates,
    ),
    Metric(
        "haop_guard_paused",
        "Whether an operator has paused the automatic failover.",
        (),
        _one(lambda snapshot: float(snapshot.paused)),
    ),
    Metric("haop_failovers_total", "Failovers, by initiator and outcome.", ("by", "outcome"), _failovers),
    Metric(
        "haop_last_failover_timestamp_seconds",
        "Time of the last successful failover.",
        (),
        _one(_last_failover),
    ),
    Metric(
        "haop_last_drill_timestamp_seconds",
        "When the last drill was run.",
        (),
        _one(lambda snapshot: _seconds(snapshot.drilled_at)),
    ),
    Metric("haop_last_drill_passed", "Whether the last drill met its objectives.", (), _drill("passed")),
    Metric(
        "haop_last_drill_write_recovery_seconds",
        "How long writes failed in the last drill.",
        (),
        _drill("write_recovery_seconds"),
    ),
    Metric("haop_last_drill_lost_writes", "Acknowledged writes lost in the last drill.", (), _drill("lost_writes")),
    Metric(
        "haop_pooler_clients_active",
        "Active client connections of a pool; at most a minute old.",
        _POOL,
        _pools("cl_active"),
    ),
    Metric(
        "haop_pooler_clients_waiting",
        "Clients of a pool that wait for a server connection.",
        _POOL,
        _pools("cl_waiting"),
    ),
    Metric(
        "haop_pooler_longest_wait_seconds", "How long the oldest waiting client has waited.", _POOL, _pools("maxwait")
    ),
    Metric("haop_pooler_servers_active", "Server connections of a pool that are in use.", _POOL, _pools("sv_active")),
    Metric(
        "haop_last_backup_timestamp_seconds",
        "When the newest usable backup began, if backups are scheduled.",
        (),
        lambda snapshot: _backups("newest")(snapshot) if _scheduled(snapshot) else (),
    ),
    Metric(
        "haop_file_backup_timestamp_seconds",
        "When the newest snapshot of the application's files began.",
        (),
        _file_backup,
    ),
    Metric("haop_archive_timestamp_seconds", "Time up to which all WAL is archived.", (), _backups("current")),
    Metric("haop_archive_free_bytes", "Free space on the disk of the archive.", (), _backups("free_bytes")),
    Metric(
        "haop_offsite_restorable",
        "1 for the answer to whether the offsite store survives a lost machine: proved, not yet proved, or no.",
        ("answer",),
        _offsite_answers,
    ),
    Metric(
        "haop_offsite_proved_timestamp_seconds",
        "When a drill has restored the offsite store, while that proof counts.",
        (),
        _offsite(lambda verdict: _seconds(verdict.proved_at)),
    ),
    Metric(
        "haop_offsite_lag_seconds",
        "Age of the oldest commit that the offsite store may lack; 0 if it has all.",
        (),
        _offsite(lambda verdict: verdict.lag_seconds),
    ),
    Metric(
        "haop_finding",
        "A problem that `haop status` shows; at most a minute old.",
        ("code", "severity", "node"),
        _findings,
    ),
    Metric(
        "haop_observed",
        "Whether every check has run against the present primary; if not, a missing finding is no recovery.",
        (),
        _one(lambda snapshot: snapshot.is_complete),
    ),
    Metric("haop_alert_test", "1 for a minute after `haop notify test`.", (), _one(_is_tested)),
)


def samples(metric: Metric, snapshot: Snapshot) -> Iterator[tuple[list[str], float]]:
    """The series of a metric: the label values in order, and the sample value."""
    for labels, value in metric.samples(snapshot):
        if value is not None:
            yield [labels[name] for name in metric.labels], float(value)


@dataclass(frozen=True, slots=True)
class Panel:
    """A Grafana panel with one PromQL expression."""

    title: str
    expression: str
    unit: str = "short"  # as Grafana names it
    legend: str = "{{node}}"
    kind: str = "timeseries"
    red_from: float | None = None  # thresholds of a stat panel
    red_to: float | None = None


# One tuple per dashboard row.
ROWS: tuple[tuple[Panel, ...], ...] = (
    (
        Panel("Primaries", "haop_primaries", kind="stat", red_to=0, red_from=2),
        Panel("Standbys that stream", "sum(haop_standby_streaming)", kind="stat", red_to=0),
        Panel("Problems", 'count(haop_finding{severity="error"}) or vector(0)', kind="stat", red_from=1),
        Panel("Last failover", "haop_last_failover_timestamp_seconds * 1000", "dateTimeFromNow", kind="stat"),
        Panel("Last backup", "haop_last_backup_timestamp_seconds * 1000", "dateTimeFromNow", kind="stat"),
        Panel("Last drill", "haop_last_drill_timestamp_seconds * 1000", "dateTimeFromNow", kind="stat"),
    ),
    (
        Panel("WAL written", "rate(haop_wal_position_bytes_total[1m]) and on (node) haop_node_primary == 1", "Bps"),
        Panel("Replication lag", "haop_replication_lag_bytes", "bytes"),
        Panel("Age of the last replayed transaction", "haop_replication_lag_seconds", "s"),
    ),
    (
        Panel("Connections in use", "haop_connections / haop_connections_limit", "percentunit"),
        Panel("Commits", "rate(haop_commits_total[1m])", "ops"),
        Panel("Oldest open transaction", "haop_oldest_transaction_seconds", "s"),
    ),
    (
        Panel("Free disk space", "haop_disk_free_bytes / haop_disk_size_bytes", "percentunit"),
        Panel("WAL that slots keep", "haop_slot_retained_bytes", "bytes", "{{node}} {{slot}}"),
        Panel("Checkpoints an hour", "rate(haop_checkpoints_total[15m]) * 3600", "short", "{{node}} {{cause}}"),
    ),
)


def dashboard() -> Mapping[str, Any]:
    """The dashboard as a JSON document for import into Grafana."""
    return {
        "title": "haop",
        "uid": "haop",
        "tags": ["postgresql"],
        "schemaVersion": 39,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [{"name": "datasource", "type": "datasource", "query": "prometheus"}]},
        "panels": list(_panels()),
    }


def _panels() -> Iterator[Mapping[str, Any]]:
    top = 0
    for row in ROWS:
        width, height = _WIDTH // len(row), 4 if row[0].kind == "stat" else 8
        for index, panel in enumerate(row):
            yield {
                "title": panel.title,
                "type": panel.kind,
                "datasource": _SOURCE,
                "gridPos": {"x": index * width, "y": top, "w": width, "h": height},
                "fieldConfig": {"defaults": {"unit": panel.unit, "thresholds": _thresholds(panel)}, "overrides": []},
                "targets": [{"refId": "A", "expr": panel.expression, "legendFormat": panel.legend}],
            }
        top += height


def _thresholds(panel: Panel) -> Mapping[str, Any]:
    steps: list[dict[str, Any]] = [{"value": None, "color": "green" if panel.red_to is None else "red"}]
    if panel.red_to is not None:
        steps.append({"value": panel.red_to + 1, "color": "green"})
    if panel.red_from is not None:
        steps.append({"value": panel.red_from, "color": "red"})
    return {"mode": "absolute", "steps": steps}
