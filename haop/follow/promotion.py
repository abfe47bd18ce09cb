"""`haop promote`: make this cluster the one that takes the writes.

If the source answers, it stops first, and its last record must arrive. Else the operator says that its machine is off,
and it is fenced when it is heard of again. Nothing takes writes before the higher term is recorded.
"""

from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace

from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.follow import configuration, findings, follower
from haop.follow.hand_over import HandOver
from haop.follow.promotion_plan import CHECK_SECONDS, Plan, Way, ask
from haop.follow.serving import Serving
from haop.model.config.sidecar import LINK
from haop.model.service import State
from haop.operations import outage, status, up
from haop.operations.apply import apply
from haop.project import Project, config_file, intent, losses, relation, replacement
from haop.project.audit import audited
from haop.project.relation import Contact, Relation, Stage
from haop.system.dialogue import Operator
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated

COMMAND = "promote"


@dataclass(frozen=True, slots=True)
class Promoted:
    cluster: Cluster
    assessment: status.Assessment
    command: str | None = None  # starts the application, if that is left to the operator
    failure: HaopError | None = None  # of the application


def run(cluster: Cluster, chosen: Plan, progress: Operator) -> Promoted:
    """Promote, serve the clients, and then start the whole cluster. Safe to repeat.

    Raises:
        HaopError: a step failed; its hint leads on.
    """
    stops_source = chosen.way in {Way.PLANNED, Way.FENCING}
    with _Outage(cluster, chosen, progress).ended_on_error() if stops_source else nullcontext():
        return _run(cluster, chosen, progress)


class _Outage(outage.Outage):
    """From here the hand-over can only be completed: the source takes the writes back by a command of its own."""

    def __init__(self, cluster: Cluster, chosen: Plan, operator: Operator) -> None:
        super().__init__(cluster, operator)
        self._chosen, self._operator = chosen, operator

    def cause(self) -> str | None:
        if not self._follows():
            return super().cause()
        answer = ask(self.project, {"ask": "check", "must_follow": False}, CHECK_SECONDS)
        return f"{self._chosen.peer} has stopped" if answer.get("has_yielded") else None

    def start(self) -> None:
        chosen = self._chosen if self._follows() else replace(self._chosen, way=Way.RESUME)
        if failure := _run(self.cluster, chosen, self._operator).failure:
            raise failure

    def result(self) -> str:
        return f"{super().result()}, on {self._chosen.peer if self._follows() else 'this machine'}"

    def remedy(self) -> str:
        back = f"; or take the writes back on {self._chosen.peer}: haop promote" if self._follows() else ""
        return "remove the cause, then: haop promote" + back

    def _follows(self) -> bool:
        return relation.stage_of(self.project.records) is Stage.FOLLOWER


def _run(cluster: Cluster, chosen: Plan, progress: Operator) -> Promoted:
    project, newer = cluster.project, cluster
    serving = Serving(project, chosen, progress)
    serving.record_consent()
    is_source = relation.stage_of(project.records) is Stage.SOURCE
    if chosen.way is not Way.TAKE_BACK and (not is_source or _was_follower(project)):
        newer = _with_last_changes(cluster, progress)
    if not is_source:
        with audited(project, COMMAND) as outcome:
            if chosen.way is Way.TAKE_BACK:
                _take_back(cluster, chosen)
            else:
                # The node has the passwords that it has replayed, which may be either.
                reachable = cluster if newer is cluster or cluster.engine.observe().standbys else newer
                _promote(reachable, chosen, serving, progress)
                _become_source(Cluster.of(project.whole))
            own = relation.read(project.records)
            outcome.detail = f"took the writes from {chosen.peer}"
            outcome.loss = "nothing" if own and own.is_lossless else f"the commits that only {chosen.peer} has"
    cluster = newer.in_its_role()
    config_file.save_edits(cluster.project)  # `haop up` may have to complete it
    is_unfinished = (replaced := replacement.read(project)) is not None and replaced.is_interrupted
    _reinstate_primary(cluster, progress)
    is_served = serving.serve(cluster)
    assessment = up.up(cluster, progress, lambda _plan: is_unfinished and not is_served)
    serving.serve(cluster)
    serving.verify()
    if chosen.way is Way.PLANNED:
        with progress.step(f"wait for {chosen.peer} to follow"):
            follower.await_contact(cluster.project, _is_followed, 60)
        restarts = (each for each in assessment.findings if each.code == "restart-needed")  # only `up` finds it
        found = status.observe(cluster)
        assessment = replace(found, findings=(*found.findings, *restarts), refused_writes=assessment.refused_writes)
    return Promoted(cluster, assessment, serving.command, serving.failure)


def _reinstate_primary(cluster: Cluster, progress: Progress) -> None:
    """After the writes were taken back."""
    begun = intent.read(cluster.project)
    if begun and begun.action == COMMAND and cluster.runtime.state(LINK).state is State.RUNNING:
        with suppress(HaopError), progress.step("start the last primary"):  # `up` tries it again, and reports why
            follower.engine_of(cluster).reinstate_primary(begun.node)


def _take_back(cluster: Cluster, chosen: Plan) -> None:
    """The term is above any that a promotion on the other machine can have taken unseen."""
    project, own = cluster.project, relation.read(cluster.project.records)
    assert own
    request = {"ask": "concede", "term": own.term + 2}
    if not chosen.needs_word and ask(project, request, CHECK_SECONDS)["stage"] != Stage.FOLLOWER:
        raise Refused(f"{own.peer} was promoted meanwhile", hint="see the state: haop status")
    if chosen.needs_word:
        losses.add(project, losses.Loss(node=own.peer, timeline=0, begin=0, end=None, why="it did not answer"))
    intent.begin(project, COMMAND, own.former_primary or project.spec.nodes[0].name)  # `up` reinstates the last primary
    replacement.begin(project, COMMAND)
    _claim(project, own.stage, own.term, Stage.SOURCE, own.term + 2, is_lossless=not chosen.needs_word)


def _claim(project: Project, before: Stage, seen: int, stage: Stage, term: int, *, is_lossless: bool) -> None:
    def claimed(own: Relation) -> Relation:
        if (own.stage, own.term) != (before, seen):
            raise Refused(f"{own.peer} has taken the writes meanwhile", hint="see the state: haop status")
        return replace(
            own, stage=stage, term=term, is_lossless=is_lossless, awaits_divergence=not is_lossless, divergence=None
        )

    relation.update(project.records, claimed)


def _was_follower(project: Project) -> bool:
    """Whether the promotion of a follower was interrupted. Taking the writes back also leaves an intent."""
    replaced = replacement.read(project)
    return bool(replaced and replaced.by == COMMAND and replaced.is_interrupted and not intent.read(project))


def _with_last_changes(cluster: Cluster, progress: Progress) -> Cluster:
    """Settings that do not work here must not prevent the promotion, nor lose the source's passwords."""
    if not (changes := configuration.pending(cluster.project)):
        return cluster
    with progress.step(f"take over from the source: {', '.join(changes.names)}"):
        with tolerated("going on without the source's last settings", Refused):
            return cluster.edited(changes.variables, changes.settings)
        with tolerated("going on without the source's last passwords", Refused):
            return cluster.edited(changes.variables)
    return cluster


def _promote(cluster: Cluster, chosen: Plan, serving: Serving, progress: Operator) -> None:
    project, engine = cluster.project, follower.engine_of(cluster)
    # Only a follower's contact has the time of its last commit, and a source that answers may still send later ones.
    contact = relation.contact(project.records) if chosen.way is Way.ALONE else None
    if chosen.way in {Way.PLANNED, Way.FENCING}:
        is_lossless = HandOver(cluster, chosen, progress).run(serving.prepare)
        _claim(project, Stage.FOLLOWER, chosen.term, Stage.PROMOTING, chosen.term + 1, is_lossless=is_lossless)
    elif chosen.way is Way.ALONE:
        _claim(project, Stage.FOLLOWER, chosen.term, Stage.PROMOTING, chosen.term + 1, is_lossless=False)
    own = relation.read(project.records)
    assert own
    with progress.step(f"promote {project.spec.nodes[0].name}"):
        if cluster.runtime.state(LINK).state is not State.RUNNING:  # the node asks it for its role
            cluster.runtime.start(cluster.sidecar(LINK))
        engine.promote_follower(is_lossless=own.is_lossless)
    if own.awaits_divergence and (primary := cluster.engine.observe().primary):
        fork = primary.server.forks[-1] if primary.server.forks else None
        timeline, begin = (fork.timeline, fork.at.position) if fork else (0, 0)
        since = f", and has the commits up to {findings.moment(at)}" if (at := contact and contact.last_commit) else ""
        why = relation.PROMOTED_ALONE + since
        losses.add(project, losses.Loss(node=own.peer, timeline=timeline, begin=begin, end=None, why=why))


def _become_source(whole: Cluster) -> None:
    """Record what `haop up` must do. The other nodes may have data from an earlier time as the source."""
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
    relation.update(
        project.records, lambda own: replace(own, stage=Stage.SOURCE) if own.stage is Stage.PROMOTING else own
    )


def _is_followed(contact: Contact) -> bool:
    theirs = contact.theirs
    return bool(theirs and theirs.stage is Stage.FOLLOWER and theirs.position and theirs.position.is_streaming)
