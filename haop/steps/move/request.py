"""The dialogue of `haop move`: finds the two clusters, shows the plan, asks for confirmation, and runs the move."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from haop.core import project
from haop.core.cluster import Cluster, command_lock
from haop.core.operations.init import InitOptions
from haop.core.operations.status import Assessment
from haop.core.project import moved
from haop.errors import Refused
from haop.model.hint import only_up
from haop.steps.move import abandonment, checks, plan, procedure, services, successor
from haop.steps.move.plan import MovePlan
from haop.steps.move.stage import Stage, stage_of
from haop.system.dialogue import Operator, on_interrupt
from haop.system.files import file_type


class ServingCluster(NamedTuple):
    """The cluster that takes the writes after a move, and its status."""

    cluster: Cluster
    assessment: Assessment
    expected: Sequence[str] = ()  # codes of findings that are normal after this move
    accepted: Sequence[str] = ()  # those to which the operator has agreed


class TargetOptions(NamedTuple):
    """The options of `haop move` that describe the new cluster; None: haop chooses."""

    nodes: int | None
    hosts: tuple[str, ...]
    durability: str | None


class MoveOutcome(NamedTuple):
    """The plan of a move, and its result unless it was a dry run."""

    plan: MovePlan
    arrived: ServingCluster | None = None  # None after a dry run


def source_folder(folder: Path, to: Path | None, *, back: bool) -> Path:
    """Return the folder in which `haop move` opens its cluster.

    An application's folder stands for the new cluster once its service leads there, but a repeated move or a move back
    belongs to the old cluster.
    """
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


def move(cluster: Cluster, to: Path | None, target: TargetOptions, operator: Operator) -> MoveOutcome:
    """Replace this cluster by the cluster in the folder `to`; if `to` is None, move the database back to this one.

    The caller must hold this cluster's lock.
    """
    where = f"to {to}" if to else f"back to {cluster.project.root}"
    confirm = partial(_confirm, f"Stop writes, and move {where}?", operator)
    if not operator.can_answer:
        confirm()  # before anything is copied
    if not to:
        checks.require_possible(old := _counterpart(cluster), cluster)
        return _move(old, cluster, cluster, confirm, operator, reasons={})
    new = successor.create(cluster, to.resolve(), _init_options(target))
    _require_agreement(new, target)
    checks.require_possible(cluster, Cluster.of(new.project))
    new = successor.prepare(cluster, new, operator)
    return _move(cluster, Cluster.of(new.project), cluster, confirm, operator, reasons=new.reasons)


def dry_run(cluster: Cluster, to: Path | None, target: TargetOptions, operator: Operator) -> MoveOutcome:
    """Run the checks of a move, and show and return its plan. Changes nothing, and asks nothing."""
    if not to:
        with _locked(old := _counterpart(cluster)):
            return _check_and_plan(old, cluster, cluster.project.root, operator, reasons={})
    with successor.drafted(cluster, to.resolve(), _init_options(target)) as draft:
        _require_agreement(draft, target)
        new = Cluster.of(draft.project)
        with _locked(new) if new.project.is_applied else nullcontext():  # else its locks would be new files
            return _check_and_plan(cluster, new, to.resolve(), operator, reasons=draft.reasons)


def abandon_successor(cluster: Cluster, operator: Operator, *, is_dry_run: bool) -> MoveOutcome:
    """Start this cluster again after a `haop move`, giving up the writes of the cluster that replaced it."""
    departure = moved.departure(cluster.project)
    other = _counterpart(cluster) if departure is None or file_type(Path(departure.to)) else None
    question = "Start this cluster again, without what was written since it moved?"
    with _locked(other) if other else nullcontext():
        planned = plan.plan_abandonment(cluster, other)
        problem = abandonment.unfenceable_reason(other) if other else f"{planned.source} is gone"
        danger = f"{problem}. If the other cluster runs, or ever starts again, two accept writes."
        if problem and is_dry_run:
            planned = replace(planned, warnings=(f"{danger} The move needs your answer in a terminal.",))
        _show_plan(planned, operator)
        if is_dry_run:
            return MoveOutcome(planned)
        if problem:
            operator.confirm_in_person(f"{danger} {question}")
        else:
            operator.confirm(question)
        assessment = abandonment.reinstate(cluster, other, operator, assume_fenced=bool(problem))
    if other:
        _warn_of_leftovers(other, operator)
    return MoveOutcome(planned, ServingCluster(cluster, assessment, accepted=("commits-lost",)))


def _move(
    old: Cluster,
    new: Cluster,
    locked: Cluster,
    confirm: Callable[[], None],
    operator: Operator,
    *,
    reasons: Mapping[str, str],
) -> MoveOutcome:
    """Run the move; the command already holds the lock of the cluster `locked`."""
    _show_plan(planned := plan.plan_move(old, new, new.project.root, reasons), operator)
    with (
        on_interrupt(operator.caution, lambda: procedure.interruption_message(old, new)),
        _locked(new if locked is old else old),
    ):
        assessment = procedure.move(old, new, operator, confirm)
    for name in services.lost_protection(old.project.spec, new.project.spec):
        operator.warn(f"{new.project.root} has no {name}", f"add the table that {old.project.root} has, then: haop up")
    _warn_of_leftovers(old, operator)
    return MoveOutcome(
        planned, ServingCluster(new, assessment, services.NEW_REPOSITORY_FINDINGS if locked is old else ())
    )


def _warn_of_leftovers(former: Cluster, operator: Operator) -> None:
    """Say what a cluster over hosts keeps running after it was replaced: its etcd holds the fence of its nodes."""
    if former.project.spec.hosts:
        operator.warn(
            f"etcd and the watchers of {former.project.spec.name} still run on its hosts, and its data are kept",
            f"once you no longer need those data, remove it all: haop -C {former.project.root} down --volumes",
        )


def _check_and_plan(
    old: Cluster, new: Cluster, folder: Path, operator: Operator, *, reasons: Mapping[str, str]
) -> MoveOutcome:
    checks.require_possible(old, new)
    if stage_of(old.project, new.project) is Stage.NOT_BEGUN:  # later the standbys would use the tunnel
        with new.runtime.reverse_tunnel(old.runtime.endpoint(checks.primary_of(old))):
            pass
    _show_plan(planned := plan.plan_move(old, new, folder, reasons), operator)
    return MoveOutcome(planned)


def _show_plan(planned: MovePlan, operator: Operator) -> None:
    if planned.differences:
        operator.announce(f"{planned.target} differs from {planned.source}:")
        operator.tell(planned.differences)
    for warning in planned.warnings:
        operator.warn(warning)


def _locked(cluster: Cluster) -> AbstractContextManager[None]:
    return command_lock.held(cluster.project, cluster.engine, "move", needs="etcd may be down")


def _init_options(target: TargetOptions) -> InitOptions:
    return InitOptions(nodes=target.nodes or 3, hosts=target.hosts, durability=target.durability)


def _require_agreement(new: successor.Successor, target: TargetOptions) -> None:
    """Refuse an option that contradicts the `haop.toml` of an earlier attempt."""
    root, spec = new.project.root, new.project.spec
    if target.nodes and target.nodes != len(spec.nodes):
        message = f"{root} has {len(spec.nodes)} nodes, not {target.nodes}"
        raise Refused(message, hint="omit --nodes, or edit its haop.toml")
    durability = "sync_strict" if spec.sync_strict else spec.durability
    if target.durability and target.durability != durability:
        message = f"{root} has the durability {durability}, not {target.durability}"
        raise Refused(message, hint="omit --durability, or edit its haop.toml")


def _confirm(question: str, operator: Operator) -> None:
    try:
        operator.confirm(question)
    except Refused as error:
        hint = "nothing has changed for clients; to move: repeat it, or --yes; to give up, in the new folder: haop down"
        raise Refused(error.message, hint=hint) from error


def _counterpart(cluster: Cluster) -> Cluster:
    """Return the other cluster of a move: this cluster's successor, or the source from which it replicates."""
    departure, arrival = moved.departure(cluster.project), moved.arrival(cluster.project)
    if not (departure or arrival):
        hint = "run it in the folder of the cluster to return to" if cluster.project.spec.hosts else only_up()
        raise Refused("this cluster has not moved", hint=hint)
    return Cluster.of(project.load(Path(departure.to if departure else arrival.origin if arrival else "")))
