"""`haop follow` and `haop rebuild`: which work the state of the pairing asks for, and what to confirm."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from haop.application import stopping
from haop.core import project
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.status import Assessment
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing, Stage
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.steps.file_sync import containers, sync_status, synced_mounts
from haop.steps.follow import divergence, follower, setup, supervision, unpairing
from haop.steps.follow.application.setup import renew_images
from haop.system.dialogue import Operator


@dataclass(frozen=True, slots=True)
class RejoinPlan:
    """The plan of a former source, which follows with the data that it has."""

    root: Path
    paired: Pairing

    @property
    def lines(self) -> tuple[str, ...]:
        """The plan as the operator reads it: this former source becomes the follower, and loses diverged commits."""
        discarded = "commits that only it has are discarded, their WAL is kept"
        return (f"this cluster follows {self.paired.peer}, with one node; {discarded}",)


def resolve_source(start: Path, port: int | None, *, changes_files: bool) -> str | RejoinPlan:
    """Return what `haop follow` without a URL acts on: the recorded URL, or the plan of a former source.

    Raises:
        Refused: this machine cannot follow without a URL.
    """
    hint = "on the second machine, name the folder on the first one: haop follow ssh://ops@first/srv/shop"
    try:
        root = project.find(start)
    except Refused as error:
        raise Refused("no first machine was named", hint=hint) from error
    if container := (loaded := project.load(root)).spec.container:
        raise Refused(container.needs_cluster("haop follow"))
    paired = _pairing(loaded)
    if not paired or paired.stage.claims_writes:
        raise Refused(
            "this cluster takes the writes" + (f"; {paired.peer} is its follower" if paired else ""), hint=hint
        )
    if paired.url and (paired.stage is Stage.FOLLOWER or (changes_files and paired.stage is Stage.DEMOTED)):
        return paired.url
    if paired.stage is Stage.YIELDED or paired.is_ended or port:
        hint = (
            "haop status" if paired.stage is Stage.YIELDED else f"name it: haop follow ssh://USER@{paired.peer}/FOLDER"
        )
        raise Refused(f"this cluster cannot follow {paired.peer} as things are", hint=hint)
    if changes_files:  # the link must not be able to open files of the source
        hint = f"repeat the command with its folder: haop follow ssh://USER@{paired.peer}/FOLDER"
        raise Refused(
            f"the copy of files is set up through ssh, and this machine has no URL of {paired.peer}", hint=hint
        )
    return RejoinPlan(root, paired)


def plan_lines(plan: setup.FollowPlan | RejoinPlan) -> tuple[str, ...]:
    """Return the lines of the plan, including the stop of the application."""
    if _stops_application(plan):
        files = "its files become those of the other machine; what only this one has is kept"
        return (*plan.lines, f"haop stops the application here, and {files}")
    return plan.lines


def run(
    plan: setup.FollowPlan | RejoinPlan,
    open_locked: Callable[[Path], Cluster],
    operator: Operator,
    check_source: follower.SourceCheck,
) -> tuple[Cluster, Assessment]:
    """Have the operator confirm the plan, and make this machine the follower.

    `open_locked` opens the cluster of a project folder, and holds its lock.
    """
    if isinstance(plan, RejoinPlan):
        return _turn_around(open_locked(plan.root), plan, operator, check_source)
    stops_application = _stops_application(plan)
    operator.tell(plan_lines(plan))
    if plan.deletes_data:
        operator.confirm_in_person(f"Delete the data on this machine, and follow {plan.remote.host}?")
    else:
        operator.confirm(f"Follow {plan.remote.host}?")
    setup.write_project(plan, operator)
    cluster = open_locked(plan.site.root)
    if not plan.application:
        _warn_of_set_aside_files(cluster, operator)
    _save_diverged_wal(cluster, operator)
    if stops_application:
        _stop_application(cluster, operator)
    return setup.run(cluster, plan, operator, check_source)


def stop(cluster: Cluster, operator: Operator) -> tuple[str | None, bool]:
    """End the pairing after a confirmation; return the other machine's name, if any, and whether it was notified."""
    if not (paired := _pairing(cluster.project)):
        return None, True
    if not paired.is_ended:
        _warn_of_set_aside_files(cluster, operator)
        operator.confirm(unpairing.question(paired))
    if not (is_notified := unpairing.end(cluster, operator)):
        silent = f"{paired.peer} has not been told, and will report this machine as silent"
        operator.warn(silent, "there: haop follow --stop")
    return paired.peer, is_notified


def plan_rebuild(cluster: Cluster, node: str, *, with_backup: bool) -> str:
    """Return the sentence that describes a rebuild of the follower's node; refuse a rebuild from a backup."""
    if with_backup:
        raise Refused("a follower has no backups", hint=Hint(f"haop rebuild {node}", "rebuild"))
    return follower.plan_rebuild(cluster, node)


def rebuild(cluster: Cluster, node: str, operator: Operator, check_source: follower.SourceCheck) -> str:
    """Clone the follower's node again; returns what was done."""
    found = follower.rebuild(cluster, operator, check_source)
    if not found.status.streams(node, from_elsewhere=True):
        raise HaopError(f"{node} was cloned, but does not stream", hint="see why: haop status")
    return "the clone has replaced the old data, and streams"


def _turn_around(
    cluster: Cluster, plan: RejoinPlan, operator: Operator, check_source: follower.SourceCheck
) -> tuple[Cluster, Assessment]:
    paired = plan.paired
    if (primary := divergence.peer_primary(cluster.project)) and divergence.is_other_database(cluster, primary.system):
        hint = f"clone it, with its image: haop follow ssh://USER@{paired.peer}/FOLDER"
        raise Refused(f"{paired.peer} has another database than this machine", hint=hint)
    stops_application = _stops_application(plan)
    if paired.stage is Stage.DEMOTED or stops_application:
        _save_diverged_wal(cluster, operator)
        operator.tell(plan_lines(plan))
        operator.confirm(f"Follow {paired.peer}?")
    if stops_application:
        _stop_application(cluster, operator)
    cluster, assessment = follower.become_follower(cluster, operator, check_source)
    if synced_mounts.read_if_enabled(cluster.project):
        containers.sync_now(cluster, operator)
        renew_images(cluster.project, operator)
        follower.await_contact(cluster.project, lambda _contact: True)
        assessment = status.observe(cluster)
    return cluster, assessment


def _stops_application(plan: setup.FollowPlan | RejoinPlan) -> bool:
    """Return whether the application must stop here: on a former source it would write into the synced mounts."""
    if isinstance(plan, setup.FollowPlan) and (plan.is_new or not plan.application):
        return False
    root = plan.root if isinstance(plan, RejoinPlan) else plan.site.root
    paired = pairing.read(project.records_of(root))
    if not (paired and paired.term):  # no promotion has happened
        return False
    found = project.load(root)
    if isinstance(plan, RejoinPlan) and not synced_mounts.read_if_enabled(found):
        return False
    return paired.stage is Stage.DEMOTED or bool(stopping.running_services(found))


def _stop_application(cluster: Cluster, operator: Operator) -> None:
    with operator.step("stop the application"):
        stopping.stop(cluster.project)
        stopping.keep_stopped(cluster.project)


def _warn_of_set_aside_files(cluster: Cluster, operator: Operator) -> None:
    if (
        (state := sync_status.read(cluster.project.records))
        and state.set_aside
        and synced_mounts.read_if_enabled(cluster.project)
    ):
        operator.warn(containers.set_aside_warning(cluster.project))


def _pairing(found: project.Project) -> Pairing | None:
    return pairing.read(project.records_of(found.root))


def _save_diverged_wal(cluster: Cluster, operator: Operator) -> None:
    if found := supervision.complete_demotion(cluster, operator):
        kept = f"; their WAL is in {found.kept}" if found.kept else ""
        operator.tell([f"this machine has {found.summary} that the other one lacks{kept}"])
