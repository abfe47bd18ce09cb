"""Metrics over several hosts: the settings with which each host's watcher collects them."""

from typing import Any

from haop.backup.config import Archive
from haop.etcd import https
from haop.model.authentication import METRICS, derived_password
from haop.model.config.hosts import WATCHER, HostSpec
from haop.model.config.spec import ClusterSpec, Durability
from haop.monitoring.config import WATCHER_OFFSET, Monitoring
from haop.postgres.connection import query
from haop.postgres.stats import checkpoints_query
from haop.project import Secrets


def settings(spec: ClusterSpec, host: HostSpec, secrets: Secrets) -> dict[str, Any]:
    """The settings of haop/agent/metrics.py, if there is a Prometheus."""
    if not isinstance(monitoring := spec.sidecars.get(Monitoring.name), Monitoring):
        return {}
    archive = spec.sidecars.get(Archive.name)
    metrics: dict[str, Any] = {
        "folder": f"/haop-metrics/{spec.name}/",
        "nodes": {node.name: node.port for node in spec.nodes if spec.host_of(node.name) == host.name},
        "query": _combined_query(
            vitals="stats", checkpoints=checkpoints_query(spec.postgres), slots="slots", archiver="archiver"
        ),
        "archive": Archive.name if archive and spec.host_of(Archive.name) == host.name else None,
        "scheduled": isinstance(archive, Archive) and bool(archive.times),
    }
    if spec.host_of(Monitoring.name) == host.name:
        addresses = {node.name: spec.hosts.host(spec.host_of(node.name)).address for node in spec.nodes}
        measured = [*addresses, *({Archive.name} & spec.sidecars.keys())]
        metrics |= {
            "port": monitoring.port + WATCHER_OFFSET,
            "secret": derived_password(secrets.postgres_password, METRICS),
            "rest": {node.name: f"https://{addresses[node.name]}:{https.port_of(node)}" for node in spec.nodes},
            "watchers": {name: f"{WATCHER}{spec.host_of(name)}" for name in measured},
            "sync": spec.durability is Durability.SYNC,
        }
    return {"metrics": metrics}


def _combined_query(**queries: str) -> str:
    """One statement that returns a JSON object with the rows of each query; null for a query without rows."""
    parts = (f"'{key}', (SELECT json_agg(r) FROM ({query(name)}) AS r)" for key, name in queries.items())  # noqa: S608
    return f"SELECT json_build_object({', '.join(parts)})"
