"""`haop switchover`: move the primary role to a standby, without data loss."""

from haop.core.cluster import Cluster
from haop.core.cluster.feature import features, planned_stop, prepare_switchover
from haop.core.engines.base import EventCallback, Switch
from haop.core.operations import outage, status
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.finding import Finding, Severity
from haop.system.progress import Progress


def plan(cluster: Cluster, to: str | None) -> Switch:
    """Return the old and the new primary of a switchover. Changes nothing.

    Raises:
        NoPrimary: there is no primary, or the cluster is not healthy enough.
        Refused: that standby cannot be promoted.
    """
    if to:
        cluster.require_node(to)
    cluster.runtime.check_image()
    chosen = cluster.replication.switchover(to).plan
    # Patroni lets such a node follow whichever is the primary when it returns; the guard would start it at once.
    if problem := status.obstacle(cluster, despite_stopped=not cluster.deployment.has_guard):
        raise NoPrimary(f"switchover not started: {problem.message}", hint=problem.hint)
    return chosen


def warnings(cluster: Cluster, chosen: Switch) -> list[Finding]:
    """Return the features' warnings about a planned switchover."""
    return [
        finding for feature in features(cluster.deployment) for finding in feature.switchover_warnings(cluster, chosen)
    ]


def warnings_of_restart(cluster: Cluster) -> list[Finding]:
    """Return the warnings about the switchover of a rolling restart.

    There are none if the switchover is impossible, which the restart reports.
    """
    try:
        chosen = cluster.replication.switchover(None).plan
    except HaopError:
        return []
    return warnings(cluster, chosen)


def losses(cluster: Cluster, to: str | None = None) -> list[Finding]:
    """Return warnings about what the next primary will lack if `to`, or any standby, is promoted."""
    if to:
        primary = cluster.engine.observe().primary
        found = warnings(cluster, Switch(primary.name, to)) if primary and primary.name != to else []
    else:
        found = warnings_of_restart(cluster)
    return [finding for finding in found if finding.severity is not Severity.INFO]


def execute(
    cluster: Cluster, chosen: Switch, progress: Progress, note: EventCallback, *, force: bool = False
) -> tuple[str, ...]:
    """Switch over, and make the old primary a standby. Returns a sentence for each standby that is not streaming yet.

    Clients of a pooler wait meanwhile. With `force`, transactions that outlast its pause_timeout are terminated.

    Raises:
        Refused: the standby does not catch up, or a client's transaction is in the way.
        HaopError: the standby was not promoted; the message and the hint say which node is primary now.
    """
    prepare_switchover(cluster, chosen.new, progress, force=force)
    watch = outage.Outage(cluster, progress, outage.stopped_routes(cluster)).ended_on_error(Refused)
    with watch, planned_stop(cluster, note, force=force) as wrapped_note:
        return cluster.replication.switchover(chosen.new).run(progress, wrapped_note)
