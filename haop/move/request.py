"""`haop move`: between which clusters its options move, and what the operator is told and asked."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from haop import project
from haop.cluster import Cluster, command_lock
from haop.errors import Refused
from haop.model.hint import only_up
from haop.move import hand_over, services, successor
from haop.operations.init import ALLOW_REMARK, InitOptions
from haop.operations.status import Assessment
from haop.project import differences, moved
from haop.system.dialogue import Operator, on_interrupt


class Arrived(NamedTuple):
    """The cluster that takes the writes now."""

    cluster: Cluster
    assessment: Assessment
    expected: Sequence[str]  # codes of findings that are normal after this move


def source(folder: Path, to: Path | None, *, back: bool) -> Path:
    """An application's folder stands for the new cluster once its service leads there; the move is the old one's."""
    start, chosen = folder.resolve(), folder
    current = project.find(start)
    if start.is_relative_to(current) or not (back or (to and to.resolve() == current)):
        return folder
    if not (new := project.load(current)).spec.hosts:
        return folder
    arrival = moved.arrival(new)
    for other in (root for root in project.adopted_projects(start) if root != current):
        departure = moved.departure(project.load(other))
        if (departure and departure.to == str(current)) or (arrival and arrival.origin == str(other)):
            chosen = other
    return chosen


def move(cluster: Cluster, to: Path | None, nodes: int | None, hosts: Sequence[str], operator: Operator) -> Arrived:
    """Move to the project in `to`; without one, back to this cluster. The caller holds this cluster's lock."""
    where = f"to {to}" if to else f"back to {cluster.project.root}"
    ask = partial(_confirm, f"Stop writes, and move {where}?", operator)
    if not operator.can_answer:
        ask()  # before anything is copied
    if not to:
        return _move(_counterpart(cluster), cluster, cluster, ask, operator, reasons={})
    new = _open_successor(cluster, to, nodes, hosts, operator)
    return _move(cluster, Cluster.of(new.project), cluster, ask, operator, reasons=new.reasons)


def abandon_successor(cluster: Cluster, operator: Operator) -> Assessment:
    """Start this cluster again, without the writes of its successor."""
    departure = moved.departure(cluster.project)
    other_cluster = _counterpart(cluster) if departure is None or Path(departure.to).exists() else None
    question = "Start this cluster again, without what was written since it moved?"
    with ExitStack() as stack:
        if other_cluster:
            stack.enter_context(command_lock.held(other_cluster.project, other_cluster.engine, "move"))
            _tell_differences(other_cluster, cluster, {}, operator)
        problem = (
            hand_over.unfenceable_reason(other_cluster)
            if other_cluster
            else f"{departure.to if departure else 'its folder'} is gone"
        )
        if problem:
            operator.confirm_in_person(
                f"{problem}. If the other cluster runs, or ever starts again, two accept writes. {question}"
            )
        else:
            operator.confirm(question)
        return hand_over.reinstate(cluster, other_cluster, operator, assume_fenced=bool(problem))


def _move(
    old: Cluster,
    new: Cluster,
    locked: Cluster,
    ask: Callable[[], None],
    operator: Operator,
    *,
    reasons: Mapping[str, str],
) -> Arrived:
    """Run the move; the command already holds the lock of the cluster `locked`."""
    _tell_differences(old, new, reasons, operator)
    for slot in hand_over.uncopied_slots(old):
        operator.caution(f"the replication slot {slot} is not copied: create it again afterwards")
    if (hosts := new.project.spec.hosts) and hosts.allow == () and not new.project.spec.application.service:
        operator.caution(f"in {new.project.root} {ALLOW_REMARK}")
    elif hosts and hosts.allow and not new.project.spec.application.service:
        admits = f"{new.project.root} admits clients only from its hosts and {', '.join(hosts.allow)}"
        operator.caution(f"{admits}; for others, add to allow under [patroni] there")
    other = new if locked is old else old
    with (
        on_interrupt(operator.caution, lambda: hand_over.interruption_message(old, new)),
        command_lock.held(other.project, other.engine, "move"),
    ):
        assessment = hand_over.move(old, new, operator, ask)
    for name in services.dropped(old.project.spec, new.project.spec):
        operator.warn(f"{new.project.root} has no {name}", f"add the table that {old.project.root} has, then: haop up")
    return Arrived(new, assessment, services.NEW_REPOSITORY_FINDINGS if locked is old else ())


def _tell_differences(old: Cluster, new: Cluster, reasons: Mapping[str, str], operator: Operator) -> None:
    operator.announce(f"{new.project.root} differs from {old.project.root}:")
    operator.tell((*differences.between(old.project, new.project, reasons), *services.remarks(old, new)))


def _open_successor(
    cluster: Cluster, to: Path, nodes: int | None, hosts: Sequence[str], operator: Operator
) -> successor.Successor:
    """The new project, with its hosts prepared; it is created if it is missing."""
    new = successor.create(cluster, to.resolve(), InitOptions(nodes=nodes or 3, hosts=tuple(hosts)))
    if nodes and nodes != (count := len(new.project.spec.nodes)):
        raise Refused(f"{new.project.root} has {count} nodes, not {nodes}", hint="omit --nodes, or edit its haop.toml")
    return successor.prepare(cluster, new, operator)


def _confirm(question: str, operator: Operator) -> None:
    try:
        operator.confirm(question)
    except Refused as error:
        hint = "nothing has changed for clients; to move: repeat it, or --yes; to give up, in the new folder: haop down"
        raise Refused(error.message, hint=hint) from error


def _counterpart(cluster: Cluster) -> Cluster:
    """The successor of this cluster, or the source cluster that this one is a copy of."""
    departure, arrival = moved.departure(cluster.project), moved.arrival(cluster.project)
    if not (departure or arrival):
        hint = "run it in the folder of the cluster to return to" if cluster.project.spec.hosts else only_up()
        raise Refused("this cluster has not moved", hint=hint)
    return Cluster.of(project.load(Path(departure.to if departure else arrival.origin if arrival else "")))
