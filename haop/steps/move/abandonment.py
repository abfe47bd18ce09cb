"""Gives up the cluster that a move has made, and puts the old cluster back into service."""

from contextlib import nullcontext

from haop.core.cluster import Cluster
from haop.core.operations import status, up
from haop.core.project import intent, moved
from haop.core.state.records import replacement
from haop.core.state.records.move import Departure
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.steps.move import checks, services
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def unfenceable_reason(cluster: Cluster) -> str | None:
    """Return why the abandoned cluster cannot be fenced, or None if haop can keep it from accepting writes.

    Raises:
        Refused: the cluster is accepting writes.
    """
    observed, root = cluster.engine.observe(), cluster.project.root
    if observed.primary:
        hint = f"move back with its writes: haop move --back; or stop it: haop -C {root} down"
        raise Refused(f"the cluster in {root} accepts writes", hint=hint)
    if unreachable := [node.name for node in observed.nodes if node.service.state is State.UNKNOWN]:
        return f"the hosts of {', '.join(unreachable)} do not answer"
    return checks.movable_engine(cluster).unsealable_reason()


def reinstate(old: Cluster, new: Cluster | None, progress: Progress, *, assume_fenced: bool) -> status.Assessment:
    """Put the source of a move back into service, without the writes of its successor.

    Args:
        old: the cluster to reinstate.
        new: its successor, if its folder still exists.
        progress: reports each step.
        assume_fenced: the operator has confirmed that the successor will never accept writes.

    Raises:
        HaopError: the successor could not be fenced, and `assume_fenced` is false.
    """
    departure = moved.departure(old.project) or (moved.departure(new.project) if new else None)
    assert departure, "one has moved to the other"
    if new:
        with tolerated(f"the cluster in {new.project.root} was not fenced") if assume_fenced else nullcontext():
            checks.movable_engine(new).seal()
        services.stop_sidecars(new)
        services.begin_offsite_lineage(new, old)
        moved.set_departure(new.project, Departure(str(old.project.root), departure.primary, departure.last))
    if moved.arrival(old.project):  # it has followed its successor since, and has some of its writes
        checks.movable_engine(old).take_over(Lsn.parse(departure.last), progress)
    else:
        intent.begin(old.project, "move", departure.primary)  # `up` makes that node the primary again
    replacement.begin(old.project, replacement.MOVE_BACK, are_older=True)
    moved.set_arrival(old.project, None)
    moved.set_departure(old.project, None)
    return up.up(old, progress, lambda _plan: True)
