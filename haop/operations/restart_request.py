"""`haop restart`: which restart its options mean, and what the operator must confirm."""

from collections.abc import Sequence

from haop.cluster import Cluster
from haop.errors import PrimaryChanged, Refused
from haop.operations import declared, restart, status, switchover, up
from haop.project import Project, load
from haop.system.dialogue import Operator


def run(cluster: Cluster, node: str | None, operator: Operator, *, rolling: bool) -> status.Assessment:
    """Restart one node, or all; asks first if clients would notice."""
    if node and rolling:
        raise Refused("--rolling restarts all nodes, not a single one", hint="omit --rolling or the node")
    declared.check(cluster)
    if rolling:
        for finding in switchover.warnings_of_restart(cluster):
            operator.warn(finding.message, finding.hint)
        operator.confirm("Restart the standbys, switch over, restart the old primary?")
        restart.rolling(cluster, operator, _prepare(cluster, operator))
    elif node:
        if was_primary := restart.is_primary(cluster, node):
            operator.confirm(f"Restart the primary {node}? Clients are disconnected until it is back.")
        _prepare(cluster, operator)
        if not was_primary and restart.is_primary(cluster, node):
            raise PrimaryChanged(node)
        restart.restart_node(cluster, node, operator)
    else:
        operator.confirm("Restart all nodes? Clients are disconnected until they are back.")
        _prepare(cluster, operator)
        restart.restart_all(cluster, operator)
    return status.observe(cluster)


def _prepare(cluster: Cluster, operator: Operator) -> Sequence[str]:
    """A node that restarts with a new password could not replicate before the primary has it, too."""
    before = load(cluster.project.root)
    if _set_by_sql(before) != _set_by_sql(cluster.project) and Cluster.of(before).engine.observe().primary:
        up.up(cluster, operator)
    return restart.prepare(cluster, operator)


def _set_by_sql(project: Project) -> tuple[object, ...]:
    """What no restart puts into effect."""
    spec = project.spec
    return project.secrets().values, spec.durability, spec.sync_strict, spec.zero_loss, spec.roles, spec.all_databases
