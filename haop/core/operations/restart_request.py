"""`haop restart`: which restart its options mean, and what the operator must confirm."""

from collections.abc import Sequence

from haop.core.cluster import Cluster
from haop.core.engines.base import Distributed
from haop.core.operations import declared, desired_configuration, restart, status, switchover, up
from haop.core.project import intent, load
from haop.errors import PrimaryChanged, Refused
from haop.model.hint import only_up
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
        cluster, outdated = _prepare(cluster, operator)
        restart.rolling(cluster, operator, outdated)
    elif node:
        if was_primary := restart.is_primary(cluster, node):
            operator.confirm(f"Restart the primary {node}? Clients are disconnected until it is back.")
        cluster, _ = _prepare(cluster, operator)
        if not was_primary and restart.is_primary(cluster, node):
            raise PrimaryChanged(node)
        restart.restart_node(cluster, node, operator)
    else:
        operator.confirm("Restart all nodes? Clients are disconnected until they are back.")
        cluster, _ = _prepare(cluster, operator)
        restart.restart_all(cluster, operator)
    return status.observe(cluster)


def _prepare(cluster: Cluster, operator: Operator) -> tuple[Cluster, Sequence[str]]:
    """Apply the configuration, by `haop up` if it needs SQL. Return the cluster and its outdated services.

    A node that restarts with a new password could not replicate before the primary has it, too.
    """
    before = desired_configuration.applied_project(cluster.project.root)
    if desired_configuration.needs_sql(before, cluster.project) and Cluster.of(before).engine.observe().primary:
        if intent.read(cluster.project) or isinstance(cluster.engine, Distributed):  # `up` may ask about these
            raise Refused("a restart cannot apply these changes", hint=only_up("first apply them"))
        operator.remark("passwords, roles, databases or the durability have changed, so haop up runs first")
        up.up(cluster, operator)
        cluster = Cluster.of(load(cluster.project.root))  # it may have made edits of its own
    return cluster, restart.prepare(cluster, operator)
