"""`haop follow` and `haop rebuild`: which work the state of the relation asks for, and what to confirm."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from haop import project
from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.follow import divergence, ending, follower, setup, supervision
from haop.model.hint import Hint
from haop.operations.status import Assessment
from haop.project import relation
from haop.project.relation import Relation, Stage
from haop.system.dialogue import Operator


@dataclass(frozen=True, slots=True)
class TurnAround:
    """The plan of a former source, which follows with the data that it has."""

    root: Path
    own: Relation

    @property
    def lines(self) -> tuple[str, ...]:
        discarded = "commits that only it has are discarded, their WAL is kept"
        return (f"this cluster follows {self.own.peer}, with one node; {discarded}",)


def resume(start: Path, port: int | None, *, changes_files: bool) -> str | TurnAround:
    """What `haop follow` means without a URL: the source's URL once more, or a turn-around.

    Raises:
        Refused: this machine cannot follow without a URL.
    """
    hint = "on the second machine, name the folder on the first one: haop follow ssh://ops@first/srv/shop"
    try:
        root = project.find(start)
    except Refused as error:
        raise Refused("no first machine was named", hint=hint) from error
    own = _relation(project.load(root))
    if not own or own.stage.claims_writes:
        raise Refused("this cluster takes the writes" + (f"; {own.peer} is its follower" if own else ""), hint=hint)
    if own.url and (own.stage is Stage.FOLLOWER or (changes_files and own.stage is Stage.SUPERSEDED)):
        return own.url
    if own.stage is Stage.YIELDED or own.is_ended or port:
        hint = "haop status" if own.stage is Stage.YIELDED else f"name it: haop follow ssh://USER@{own.peer}/FOLDER"
        raise Refused(f"this cluster cannot follow {own.peer} as things are", hint=hint)
    if changes_files:  # the link must not be able to open files of the source
        hint = f"repeat the command with its folder: haop follow ssh://USER@{own.peer}/FOLDER"
        raise Refused(f"the copy of files is set up through ssh, and this machine has no URL of {own.peer}", hint=hint)
    return TurnAround(root, own)


def run(
    plan: setup.Plan | TurnAround, open_locked: Callable[[Path], Cluster], operator: Operator
) -> tuple[Cluster, Assessment]:
    """Ask, then follow. `open_locked` opens the cluster of a project folder, and holds its lock."""
    if isinstance(plan, TurnAround):
        return _turn_around(open_locked(plan.root), plan, operator)
    operator.tell(plan.lines)
    if plan.deletes_data:
        operator.confirm_in_person(f"Delete the data on this machine, and follow {plan.remote.host}?")
    else:
        operator.confirm(f"Follow {plan.remote.host}?")
    setup.write_project(plan, operator)
    cluster = open_locked(plan.place.root)
    _keep_divergence(cluster, operator)
    return setup.run(cluster, plan, operator)


def stop(cluster: Cluster, operator: Operator) -> tuple[str | None, bool]:
    """Ask, then end the relation. Returns the other machine, if there is one, and whether it knows."""
    if not (own := _relation(cluster.project)):
        return None, True
    if not own.is_ended:
        operator.confirm(ending.question(own))
    if not (is_told := ending.end(cluster, operator)):
        silent = f"{own.peer} has not been told, and will report this machine as silent"
        operator.warn(silent, "there: haop follow --stop")
    return own.peer, is_told


def plan_rebuild(cluster: Cluster, node: str, *, with_backup: bool) -> str:
    if with_backup:
        raise Refused("a follower has no backups", hint=Hint(f"haop rebuild {node}", "rebuild"))
    return follower.plan_rebuild(cluster, node)


def rebuild(cluster: Cluster, node: str, operator: Operator, *, with_backup: bool) -> str:
    """Clone the follower's node again; returns what was done."""
    assert not with_backup  # the plan refuses it
    found = follower.up(cluster, operator, rebuild=True)
    if not found.status.streams(node, from_elsewhere=True):
        raise HaopError(f"{node} was cloned, but does not stream", hint="see why: haop status")
    return "the clone has replaced the old data, and streams"


def _turn_around(cluster: Cluster, plan: TurnAround, operator: Operator) -> tuple[Cluster, Assessment]:
    own = plan.own
    if (primary := divergence.successor(cluster.project)) and divergence.is_other_database(cluster, primary.system):
        hint = f"clone it, with its image: haop follow ssh://USER@{own.peer}/FOLDER"
        raise Refused(f"{own.peer} has another database than this machine", hint=hint)
    if own.stage is Stage.SUPERSEDED:
        _keep_divergence(cluster, operator)
        operator.tell(plan.lines)
        operator.confirm(f"Follow {own.peer}?")
    return follower.turn_around(cluster, operator)


def _relation(found: project.Project) -> Relation | None:
    return relation.read(project.records_of(found.root))


def _keep_divergence(cluster: Cluster, operator: Operator) -> None:
    if found := supervision.settle_superseded(cluster, operator):
        kept = f"; their WAL is in {found.kept}" if found.kept else ""
        operator.tell([f"this machine has {found.summary} that the other one lacks{kept}"])
