"""`haop promote`: make this cluster the one that takes the writes.

If the source answers, it stops first, and its last record must arrive. Else the operator says that its machine is off,
and it is fenced when it is heard of again. Nothing takes writes before the higher term is recorded.
"""

from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace

from haop.core.cluster import Cluster
from haop.core.operations import outage, status, up
from haop.core.operations.apply import apply
from haop.core.project import Project, config_file, intent, load, losses, unskipped_ids
from haop.core.project.audit import audited
from haop.core.state.records import pairing, replacement
from haop.core.state.records.failover import Loss
from haop.core.state.records.pairing import Contact, Pairing, Stage
from haop.errors import HaopError, Refused
from haop.model.config.sidecar import LINK
from haop.model.config.spec import ClusterSpec
from haop.model.service import State
from haop.steps.follow import findings, first_node, follower, last_changes, running_promotion
from haop.steps.follow.application import running_services
from haop.steps.follow.hand_over import HandOver
from haop.steps.follow.promotion_plan import CHECK_SECONDS, PromotionKind, PromotionPlan, ask_peer, require_still_silent
from haop.steps.follow.serving import Serving
from haop.system.dialogue import Operator
from haop.system.progress import NO_PROGRESS, Progress

COMMAND = "promote"


@dataclass(frozen=True, slots=True)
class Promoted:
    """The result of `haop promote`."""

    cluster: Cluster
    assessment: status.Assessment
    command: str | None = None  # starts the application, if that is left to the operator
    failure: HaopError | None = None  # of the application, or of the skip of ids


def run(cluster: Cluster, plan: PromotionPlan, progress: Operator) -> Promoted:
    """Promote, serve the clients, and then start the whole cluster. Safe to repeat.

    Raises:
        HaopError: a step failed; its hint leads on.
    """
    project, stops_source = cluster.project, plan.way in {PromotionKind.PLANNED, PromotionKind.FENCING}
    stage = pairing.stage_of(project.records)
    if project.spec.follows or (stage is Stage.SOURCE and _was_follower(project)):
        cluster = last_changes.apply_pending(cluster, progress)
    if plan.way is PromotionKind.ALONE and cluster.project is not project:  # that took a while
        require_still_silent(cluster)
    with (
        # One that is resumed has not asked the other machine, which may have taken the writes back.
        running_promotion.announced(project.records) if stage is Stage.FOLLOWER else nullcontext(),
        _Outage(cluster, plan, progress).ended_on_error() if stops_source else nullcontext(),
    ):
        return _run(cluster, plan, progress, project.whole.spec)


class _Outage(outage.Outage):
    """Completes a hand-over that has failed after the source has stopped.

    From here the hand-over can only be completed: the source takes the writes back by a command of its own.
    """

    def __init__(self, cluster: Cluster, plan: PromotionPlan, operator: Operator) -> None:
        super().__init__(cluster, operator)
        self._plan, self._operator = plan, operator

    def cause(self) -> str | None:
        if not self._follows():
            return super().cause()
        answer = ask_peer(self.project, {"ask": "check", "must_follow": False}, CHECK_SECONDS)
        return f"{self._plan.peer} has stopped" if answer.get("has_yielded") else None

    def start(self) -> None:
        plan = replace(self._plan, way=self._plan.way if self._follows() else PromotionKind.RESUME, ends_outage=True)
        cluster = Cluster.of(load(self.project.root))  # the first attempt may have applied other passwords
        if failure := _run(cluster, plan, self._operator, self.project.whole.spec).failure:
            raise failure

    def result(self) -> str:
        return f"{super().result()}, on {self._plan.peer if self._follows() else 'this machine'}"

    def remedy(self) -> str:
        back = f"; or take the writes back on {self._plan.peer}: haop promote" if self._follows() else ""
        return "remove the cause, then: haop promote" + back

    def _follows(self) -> bool:
        return pairing.stage_of(self.project.records) is Stage.FOLLOWER


def _run(cluster: Cluster, plan: PromotionPlan, progress: Operator, before: ClusterSpec) -> Promoted:
    """Carry out the plan of a promotion. `before` is the configuration without the source's last changes."""
    project = cluster.project
    serving = Serving(project, plan, progress)
    serving.record_consent()
    is_source = pairing.stage_of(project.records) is Stage.SOURCE
    if not is_source:
        with serving.serve_on_error(), audited(project, COMMAND) as outcome:
            if plan.way is PromotionKind.TAKE_BACK:
                _take_back(cluster, plan)
            else:
                cluster = _promote(cluster, plan, serving, progress)
                _become_source(Cluster.of(cluster.project.whole))
            paired = pairing.read(project.records)
            outcome.detail = f"took the writes from {plan.peer}"
            outcome.loss = "nothing" if paired and paired.is_lossless else f"the commits that only {plan.peer} has"
    cluster = cluster.in_its_role()
    config_file.save_edits(cluster.project)  # `haop up` may have to complete it
    is_unfinished = (replaced := replacement.read(project)) is not None and replaced.is_interrupted
    _reinstate_primary(cluster, progress)
    first_skip_failure = None if is_source else unskipped_ids.failure(project)  # `up` tries it again
    is_served = serving.serve(cluster)
    cluster = last_changes.create_or_drop_new_sidecars(cluster, before, progress)
    # The data may need a limit that the source had raised by ALTER SYSTEM, as for a prepared transaction.
    may_restart = is_unfinished and not is_served
    with serving.serve_on_error():
        assessment = up.up(cluster, progress, lambda _plan: may_restart and not cluster.engine.pending().lowers)
    serving.serve(cluster)
    serving.verify()
    if plan.way is PromotionKind.PLANNED:
        with progress.step(f"wait for {plan.peer} to follow"):
            follower.await_contact(cluster.project, _is_followed, 60)
    if plan.way is PromotionKind.PLANNED or plan.starts_application:  # the waits have outdated the status
        restarts = (each for each in assessment.findings if each.code == "restart-needed")  # only `up` finds it
        found = status.observe(cluster)
        assessment = replace(found, findings=(*found.findings, *restarts), refused_writes=assessment.refused_writes)
    skip_failure = unskipped_ids.failure(project)
    if first_skip_failure and not skip_failure:
        hint = "a second attempt has skipped them; look at the rows that clients wrote in between: haop events"
        skip_failure = HaopError(first_skip_failure.message, hint=hint)
    return Promoted(cluster, assessment, serving.command, serving.failure or skip_failure)


def _reinstate_primary(cluster: Cluster, progress: Progress) -> None:
    """Start the last primary again, if this machine has taken the writes back."""
    begun = intent.read(cluster.project)
    if begun and begun.action == COMMAND and cluster.runtime.state(LINK).state is State.RUNNING:
        with suppress(HaopError), progress.step("start the last primary"):  # `up` tries it again, and reports why
            follower.engine_of(cluster).reinstate_primary(begun.node)


def _take_back(cluster: Cluster, plan: PromotionPlan) -> None:
    """Record that this former source takes the writes again, in a new term.

    The term is above any that a promotion on the other machine can have taken unseen.
    """
    project, paired = cluster.project, pairing.read(cluster.project.records)
    assert paired
    request = {"ask": "concede", "term": paired.term + 2}
    if not plan.must_confirm_peer_off and ask_peer(project, request, CHECK_SECONDS)["stage"] != Stage.FOLLOWER:
        raise Refused(f"{paired.peer} was promoted meanwhile", hint="see the state: haop status")
    if plan.must_confirm_peer_off:
        losses.add(project, Loss(node=paired.peer, timeline=0, begin=0, end=None, why="it did not answer"))
    running_services.forget_source(project.records)  # of an earlier time as the follower
    # `up` reinstates the last primary
    intent.begin(project, COMMAND, paired.former_primary or project.spec.nodes[0].name)
    replacement.begin(project, COMMAND)
    _claim(
        project, paired.stage, paired.term, Stage.SOURCE, paired.term + 2, is_lossless=not plan.must_confirm_peer_off
    )


def _claim(
    project: Project, expected_stage: Stage, expected_term: int, stage: Stage, term: int, *, is_lossless: bool
) -> None:
    """Record the new stage and term; raise `Refused` unless the pairing still has the expected ones."""

    def claimed(paired: Pairing) -> Pairing:
        if (paired.stage, paired.term) != (expected_stage, expected_term):
            raise Refused(f"{paired.peer} has taken the writes meanwhile", hint="see the state: haop status")
        return replace(
            paired, stage=stage, term=term, is_lossless=is_lossless, awaits_divergence=not is_lossless, divergence=None
        )

    if not is_lossless:
        unskipped_ids.require(project)
    pairing.update(project.records, claimed)


def _was_follower(project: Project) -> bool:
    """Return whether the promotion of a follower was interrupted. Taking the writes back also leaves an intent."""
    replaced = replacement.read(project)
    return bool(replaced and replaced.by == COMMAND and replaced.is_interrupted and not intent.read(project))


def _promote(cluster: Cluster, plan: PromotionPlan, serving: Serving, progress: Operator) -> Cluster:
    project = cluster.project
    if is_hand_over := plan.way in {PromotionKind.PLANNED, PromotionKind.FENCING}:
        is_lossless = HandOver(cluster, plan, progress).run(serving.prepare)
        _claim(project, Stage.FOLLOWER, plan.term, Stage.PROMOTING, plan.term + 1, is_lossless=is_lossless)
    elif plan.way is PromotionKind.ALONE:
        _claim(project, Stage.FOLLOWER, plan.term, Stage.PROMOTING, plan.term + 1, is_lossless=False)
    paired = pairing.read(project.records)
    assert paired
    with progress.step(f"promote {project.spec.nodes[0].name}"):
        if cluster.runtime.state(LINK).state is not State.RUNNING:  # the node asks it for its role
            cluster.runtime.start(cluster.sidecar(LINK))
        cluster = first_node.promote(cluster, is_lossless=paired.is_lossless)
    if paired.awaits_divergence and (primary := cluster.engine.observe().primary):
        fork = primary.server.forks[-1] if primary.server.forks else None
        timeline, begin = (fork.timeline, fork.at.position) if fork else (0, 0)
        since = f", and has the commits up to {findings.format_utc(at)}" if (at := plan.last_commit) else ""
        why = pairing.PROMOTED_ALONE + since
        losses.add(project, Loss(node=paired.peer, timeline=timeline, begin=begin, end=None, why=why))
    if not is_hand_over:
        serving.renew_service(cluster)
    return cluster


def _become_source(whole: Cluster) -> None:
    """Record this machine as the source, and mark its other nodes for a rebuild by `haop up`.

    Those nodes may have data from an earlier time as the source.
    """
    project, runtime = whole.project, whole.runtime
    assert runtime.data
    for node in project.spec.nodes[1:]:
        if runtime.state(node.name).state is not State.ABSENT:
            if not runtime.containers(node.name).inspect(node.name):
                apply(whole, NO_PROGRESS, {node.name: whole.services()[node.name]})
            if whole.engine.role_on_disk(node.name):  # its volume may be empty
                runtime.data.fence(node.name)
                runtime.data.readmit(node.name, rebuild=True)
    replacement.begin(project, COMMAND)
    pairing.update(
        project.records,
        lambda paired: replace(paired, stage=Stage.SOURCE) if paired.stage is Stage.PROMOTING else paired,
    )


def _is_followed(contact: Contact) -> bool:
    peer_state = contact.theirs
    return bool(
        peer_state and peer_state.stage is Stage.FOLLOWER and peer_state.position and peer_state.position.is_streaming
    )
