"""`haop restart`: which restart its options mean, and what the operator must confirm."""

from haop.cluster import Cluster
from haop.errors import PrimaryChanged, Refused
from haop.operations import restart, status, switchover
from haop.system.dialogue import Operator


def run(cluster: Cluster, node: str | None, operator: Operator, *, rolling: bool) -> status.Assessment:
    """Restart one node, or all; asks first if clients would notice."""
    if node and rolling:
        raise Refused("--rolling restarts all nodes, not a single one", hint="omit --rolling or the node")
    if rolling:
        for finding in switchover.warnings_of_restart(cluster):
            operator.warn(finding.message, finding.hint)
        operator.confirm("Restart the standbys, switch over, restart the old primary?")
        restart.rolling(cluster, operator, restart.prepare(cluster, operator))
    elif node:
        if was_primary := restart.is_primary(cluster, node):
            operator.confirm(f"Restart the primary {node}? Clients are disconnected until it is back.")
        restart.prepare(cluster, operator)
        if not was_primary and restart.is_primary(cluster, node):
            raise PrimaryChanged(node)
        restart.restart_node(cluster, node, operator)
    else:
        operator.confirm("Restart all nodes? Clients are disconnected until they are back.")
        restart.prepare(cluster, operator)
        restart.restart_all(cluster, operator)
    return status.observe(cluster)
