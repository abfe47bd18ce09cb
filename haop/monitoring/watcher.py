"""Over several hosts: what the watcher of each host reports to the monitoring container."""

from typing import Any

from haop.backup.config import Archive
from haop.docker.examination import DATA_DIRECTORY
from haop.model.config.hosts import HostSpec
from haop.model.config.spec import ClusterSpec
from haop.monitoring.config import service_name
from haop.pooler.config import poolers
from haop.project import Secrets

DISK = "disk"


def settings(spec: ClusterSpec, host: HostSpec, _secrets: Secrets) -> dict[str, Any]:
    """The settings of `haop.agent.reporter`, if a container reads the reports."""
    if not service_name(spec):
        return {}
    commands = {node.name: {DISK: ["sh", "-c", DATA_DIRECTORY]} for node in spec.nodes}
    commands |= {name: {"pools": ["sh", "/etc/haop/pooler.sh", "pools"]} for name in poolers(spec.sidecars)}
    if Archive.name in spec.sidecars:
        commands[Archive.name] = {"health": ["sh", "/etc/haop/backup.sh", "health"]}
    own = {name: each for name, each in commands.items() if spec.host_of(name) == host.name}
    return {"report": {"host": host.name, "key": reports_prefix(spec) + host.name, "commands": own}}


def reports_prefix(spec: ClusterSpec) -> str:
    """In etcd; not below Patroni's prefix, whose keys every Patroni holds in memory."""
    return f"/haop-reports/{spec.name}/"
