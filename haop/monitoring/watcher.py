"""Over several hosts: what the watcher of each host reports to the monitoring container."""

from typing import Any

from haop.addons.endpoint.config import to_primary
from haop.addons.pooler.config import poolers
from haop.backup.config import archives
from haop.clients.docker.examination import DATA_DIRECTORY
from haop.core.project import Secrets
from haop.model.config.hosts import HostSpec
from haop.model.config.spec import ClusterSpec
from haop.monitoring.config import service_name

DISK = "disk"


def settings(spec: ClusterSpec, host: HostSpec, _secrets: Secrets) -> dict[str, Any]:
    """The settings of `haop.agent.reporter`, if a container reads the reports."""
    if not service_name(spec):
        return {}
    commands = {node.name: {DISK: ["sh", "-c", DATA_DIRECTORY]} for node in spec.nodes}
    of_pooler = {command: ["sh", "/etc/haop/pooler.sh", command] for command in ("pools", "check")}
    commands |= dict.fromkeys(poolers(spec.sidecars), of_pooler)
    of_endpoint = {command: ["sh", "/etc/haop/endpoint/endpoint.sh", command] for command in ("check", "died")}
    commands |= dict.fromkeys(to_primary(spec), of_endpoint)
    commands |= {name: {"health": ["sh", "/etc/haop/backup.sh", "health"]} for name in archives(spec.sidecars)}
    own = {name: each for name, each in commands.items() if spec.host_of(name) == host.name}
    if hosts_endpoint := spec.application.hosts_endpoint:
        own[hosts_endpoint.name] = of_endpoint
    return {"report": {"host": host.name, "key": reports_prefix(spec) + host.name, "commands": own}}


def reports_prefix(spec: ClusterSpec) -> str:
    """Return the prefix of the hosts' reports in etcd.

    It is not below Patroni's prefix, whose keys every Patroni holds in memory.
    """
    return f"/haop-reports/{spec.name}/"
