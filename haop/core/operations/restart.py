"""`haop restart`: in place, or one node after the other with a switchover."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager

from haop.core.cluster import Cluster
from haop.core.cluster.feature import planned_stop, prepare_switchover
from haop.core.operations import images, outage, sizing, status
from haop.core.operations.apply import apply
from haop.core.project.audit import audited
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.service import Kind, State
from haop.system.progress import Progress


def prepare(cluster: Cluster, progress: Progress) -> Sequence[str]:
    """Apply the cluster's configuration. Returns the services whose containers are outdated.

    Raises:
        Refused: the nodes could not start with these settings; nothing was changed.
    """
    cluster.runtime.check(cluster.settings())
    sizing.require_memory(cluster.project.spec)
    runtime, services = cluster.runtime, cluster.services()
    sidecars = {name: runtime.state(name).state for name, each in services.items() if each.kind is Kind.SIDECAR}
    # One that is new, or has a new host, is left to `haop up`: nothing here would start it.
    present = {n: each for n, each in services.items() if sidecars.get(n) is not State.ABSENT and not each.supervises}
    try:
        return apply(cluster, progress, present).outdated
    finally:
        for name, before in sidecars.items():  # over hosts, `create` stops those whose files have changed
            if before is State.RUNNING and runtime.state(name).state in {State.STOPPED, State.ABSENT}:
                runtime.start(services[name])


def is_primary(cluster: Cluster, name: str) -> bool:
    """Return whether the named node is primary, or would start as primary."""
    return cluster.may_be_primary(cluster.require_node(name))


def restart_node(cluster: Cluster, name: str, progress: Progress) -> None:
    """Restart a node in place. A restart of the primary is an outage: no standby takes over.

    Raises:
        Refused: it is not running.
        HaopError: it did not start again.
    """
    nodes = frozenset({cluster.require_node(name)})
    with (
        outage.watched(cluster, progress),
        audited(cluster.project, "restart", node=name),
        planned_stop(cluster, cancellable=False) as note,
    ):
        cluster.replication.restart(progress, nodes, note=note)


def restart_all(cluster: Cluster, progress: Progress) -> None:
    """Restart all nodes in place."""
    with (
        outage.watched(cluster, progress),
        audited(cluster.project, "restart") as outcome,
        planned_stop(cluster, cancellable=False) as note,
    ):
        cluster.replication.restart(progress, note=note)
        outcome.detail = ", ".join(node.name for node in cluster.project.spec.nodes)


def rolling(
    cluster: Cluster, progress: Progress, outdated: Collection[str] = (), *, only: frozenset[str] | None = None
) -> str:
    """Restart the standbys, switch over, restart the old primary.

    Args:
        cluster: the cluster.
        progress: reports each step.
        outdated: services whose containers are outdated.
        only: the nodes to restart, with a switchover only if the primary is one of them; None: all.

    Returns:
        The node that is primary now.

    Raises:
        NoPrimary: the cluster is not healthy enough; nothing was restarted.
    """
    if problem := status.obstacle(cluster):
        raise NoPrimary(f"rolling restart not started: {problem.message}", hint=problem.hint)
    images.before_stop(cluster, outdated, progress)
    if only is None or any(node.name in only for node in cluster.engine.observe().primaries):
        prepare_switchover(cluster, None, progress)
    with outage.watched(cluster, progress), audited(cluster.project, "restart --rolling") as outcome:
        changes = cluster.engine.pending(outdated)
        with _failing_after_first_restart(cluster), planned_stop(cluster) as note:
            cluster.replication.restart(progress, only, rolling=True, outdated=outdated, note=note)
        primary = cluster.engine.observe().primary
        name = primary.name if primary else "no node"
        outcome.detail = "; ".join((*changes.summary(), f"{name} is primary"))
    return name


@contextmanager
def _failing_after_first_restart(cluster: Cluster) -> Iterator[None]:
    """Turn a refusal in the block into a failure if a node was restarted: a refusal means that nothing changed."""
    before = {(node.name, node.server.started_at) for node in cluster.engine.observe().reachable}
    try:
        yield
    except Refused as error:
        nodes = cluster.engine.observe().reachable
        if restarted := [node.name for node in nodes if (node.name, node.server.started_at) not in before]:
            message = f"only {', '.join(restarted)} restarted: {error.message}"
            raise HaopError(message, hint="remove the cause, then repeat the command") from error
        raise
