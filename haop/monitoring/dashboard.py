"""One dashboard for Grafana, made of haop's own metrics."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_WIDTH = 24  # of Grafana's grid


@dataclass(frozen=True, slots=True)
class Panel:
    """A panel: one expression."""

    title: str
    expression: str
    unit: str = "short"  # as Grafana names it
    legend: str = "{{node}}"
    kind: str = "timeseries"
    red_from: float | None = None  # of a single value
    red_to: float | None = None


# A line of the dashboard each.
LINES: tuple[tuple[Panel, ...], ...] = (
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
    """The document that Grafana imports."""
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
    for line in LINES:
        width, height = _WIDTH // len(line), 4 if line[0].kind == "stat" else 8
        for index, panel in enumerate(line):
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
