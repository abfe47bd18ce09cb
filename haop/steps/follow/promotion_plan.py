"""What `haop promote` will do, which depends on the other machine's answer. `promotion.py` does it."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Any

from haop.application import stopping
from haop.application.override_record import override_of
from haop.clients.docker.daemon import Docker
from haop.clients.postgres import sequences
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.project import Project, data_version
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing, Stage
from haop.errors import ConnectionFailed, Refused
from haop.model.config.sidecar import LINK
from haop.model.hint import Hint, only_up
from haop.model.service import Endpoint, State
from haop.model.status import Reachable
from haop.steps.file_sync import containers, sync_status, synced_mounts
from haop.steps.file_sync.findings import promotion_warnings
from haop.steps.follow import findings, follower, last_commit
from haop.steps.follow.application import coverage, reporting, running_services, service_images
from haop.steps.follow.findings import ACCEPT_LOSS
from haop.steps.follow.records import CONSENT_TO_START
from haop.steps.peer import channel
from haop.steps.peer.settings import link_of

CHECK_SECONDS = 20.0


class PromotionKind(Enum):
    """The kind of a promotion."""

    PLANNED = auto()  # the source stops, and follows afterwards
    FENCING = auto()  # the source answers, but a planned hand-over is not possible
    ALONE = auto()  # the source does not answer
    TAKE_BACK = auto()  # of a former source
    RESUME = auto()  # the promotion is recorded already


@dataclass(frozen=True, slots=True)
class PromotionPlan:
    """What `haop promote` will do."""

    way: PromotionKind
    peer: str
    lines: tuple[str, ...] = ()
    question: str = ""
    must_confirm_peer_off: bool = (
        False  # the other machine does not answer, so only the operator can know that it is off
    )
    term: int = 0  # as it was when the plan was made
    services: tuple[str, ...] | None = None  # of the application, that ran; None: the source could not list them
    last_commit: float | None = None  # here, if the source is silent; one that answers may still send later ones
    starts_application: bool = False
    next_term: int = 0  # in which it starts
    can_wait: bool = False  # the source serves the application, so a refusal costs nothing
    ends_outage: bool = False  # an attempt has failed after the source's stop, so only missing commits hold this one up

    @property
    def stops_application(self) -> bool:
        """Whether a source that answers is asked to stop the application."""
        return self.starts_application and self.services is not None


def plan(cluster: Cluster, *, accept_loss: bool) -> PromotionPlan:
    """Ask the other machine, and return the plan for the database's promotion. Changes nothing.

    Raises:
        Refused: this cluster is no follower; or commits may be lost, and `accept_loss` is false.
    """
    project = cluster.project
    if not (paired := pairing.read(project.records)):
        hint = Hint(
            "while the primary works: haop switchover NODE; after it has failed: haop failover NODE",
            "failover",
            "switchover",
        )
        raise Refused("this cluster follows no other machine", hint=hint)
    if paired.stage.claims_writes:
        line = f"this machine takes the writes already; to move them, run haop promote on {paired.peer}"
        if paired.stage is Stage.SOURCE:
            return PromotionPlan(PromotionKind.RESUME, paired.peer, (line,))
        return PromotionPlan(
            PromotionKind.RESUME, paired.peer, ("complete the promotion", *_differing_files(project, paired.term - 1))
        )
    if paired.stage is not Stage.FOLLOWER:
        return _plan_take_back(project, paired, accept_loss=accept_loss)
    if (version := data_version.read(project)) and version != project.spec.postgres:
        raise Refused(f"the change to PostgreSQL {version} is not applied", hint=only_up("complete it"))
    if cluster.engine.role_on_disk(name := project.spec.nodes[0].name) is None:
        raise Refused(f"{name} has no data: its clone is not complete", hint="complete it: haop follow")
    try:
        answer = ask_peer(project, {"ask": "check", "must_follow": not accept_loss}, CHECK_SECONDS)
    except ConnectionFailed as error:
        return _plan_alone(cluster, paired, error.message, accept_loss=accept_loss)
    except Refused as error:
        raise Refused(
            error.message,
            hint=Hint(f"{error.hint}; or switch {paired.peer} off, then: {ACCEPT_LOSS}", includes=[error.hint]),
        ) from error
    if (obstacle := _obstacle(cluster, paired, answer)) and not accept_loss:
        raise obstacle
    lines = [f"{paired.peer} stops, and then follows this machine; no commit is lost"]
    if obstacle:
        lines = [obstacle.message, f"{paired.peer} is fenced, and the commits that only it has are kept there"]
        lines.append(findings.describe_last_commit(last_commit.find(cluster)))
        lines += _time_of_files(project, paired)
    elif project.spec.application.service and not synced_mounts.read_if_enabled(project):
        lines.append("the application's files are not copied")
    reporting.fetch_source_report(project)
    lines += [*answer.get("warnings", ()), *_differing_files(project, paired.term)]
    can_wait = bool(answer["primary"]) and not accept_loss
    lines += describe_missing(project, paired, can_wait=can_wait)
    way = PromotionKind.FENCING if accept_loss else PromotionKind.PLANNED
    services = tuple(answer["services"]) if "services" in answer else None
    question = f"Stop the writes on {paired.peer}, and take them here?"
    return PromotionPlan(
        way, paired.peer, tuple(lines), question, term=paired.term, services=services, can_wait=can_wait
    )


def with_application(project: Project, promotion: PromotionPlan, *, start: bool | None) -> PromotionPlan:
    """Return the plan, extended by what happens to the application.

    The application's start is no question of its own: a script may answer only one.

    Args:
        project: this machine's.
        promotion: the plan for the database.
        start: what a flag says.

    Raises:
        Refused: the flag asks for an application that haop does not know.
    """
    paired = pairing.read(project.records)
    assert paired
    is_agreed, services, term = True, promotion.services, paired.term + 1
    if not override_of(project):
        if start:
            raise Refused("only an adopted application can be started", hint="omit --start-application")
        is_agreed = False
    elif promotion.way is PromotionKind.TAKE_BACK:
        services, term = tuple(stopping.stopped_services(project)), paired.term + 2
    elif promotion.way is PromotionKind.RESUME:
        is_agreed, term = False, paired.term
        if (earlier := CONSENT_TO_START.read(project)) and earlier.term == term:
            is_agreed, services = True, earlier.services
    promotion = replace(
        promotion, services=services, next_term=term, starts_application=is_agreed if start is None else start
    )
    more = (*_id_lines(project, promotion), *_image_lines(project, promotion), *_application_lines(project, promotion))
    return replace(promotion, lines=(*promotion.lines, *more))


def _id_lines(project: Project, promotion: PromotionPlan) -> Iterator[str]:
    may_lose_commits = promotion.must_confirm_peer_off or promotion.way is PromotionKind.FENCING
    if may_lose_commits and project.spec.guard.skip_ids:
        yield f"if commits may be lost, {sequences.SKIPPED}"


def _application_lines(project: Project, promotion: PromotionPlan) -> Iterator[str]:
    is_hand_over = promotion.way in {PromotionKind.PLANNED, PromotionKind.FENCING}
    if not promotion.starts_application:
        if is_hand_over:
            yield f"stop the application on {promotion.peer}, and start it here"
        return
    if is_hand_over and not promotion.stops_application:
        yield f"the haop on {promotion.peer} cannot stop the application: stop it there yourself"
    elif is_hand_over and promotion.services:
        yield f"haop stops the application on {promotion.peer}: {', '.join(promotion.services)}"
    yield "haop starts the application here; to do that yourself: --no-start-application"
    if project.whole.spec.sync_strict:
        yield "with sync_strict it starts only when this machine has a standby"


def _image_lines(project: Project, promotion: PromotionPlan) -> Iterator[str]:
    if not override_of(project) or promotion.way in {PromotionKind.RESUME, PromotionKind.TAKE_BACK}:
        return
    if not running_services.read_source(project.records):
        yield f"{promotion.peer} has not reported its images: check that those on this machine are the same"
        return
    images = service_images.ServiceImages(project, Docker())
    if stale := ", ".join(service_images.services_of(images.stale(images.to_start()))):
        action = "; if possible, it is fetched before the start" if promotion.starts_application else ""
        yield f"this machine lacks the image that {promotion.peer} runs for {stale}{action}"


def require_still_silent(cluster: Cluster) -> None:
    """Check that the other machine is still unreachable: it may have returned while the operator was asked.

    Raises:
        Refused: it answers.
    """
    paired = pairing.read(cluster.project.records)
    assert paired
    request = (
        {"ask": "check", "must_follow": False} if paired.stage is Stage.FOLLOWER else {"ask": "concede", "term": 0}
    )
    try:
        with suppress(Refused):  # that is an answer, too
            ask_peer(cluster.project, request, CHECK_SECONDS)
    except ConnectionFailed:
        return
    raise Refused(f"{paired.peer} answers again; nothing was promoted", hint="for a new plan: haop promote")


def ask_peer(project: Project, request: Mapping[str, Any], seconds: float) -> Any:
    """Send a request of the hand-over to the other machine, and return the answer."""
    paired = pairing.read(project.records)
    try:
        return channel.ask(project.records, _peer_address(project), request, seconds)
    except Refused as error:
        raise Refused(f"{paired and paired.peer} cannot hand over: {error.message}", hint=error.hint) from error


def _peer_address(project: Project) -> Endpoint | None:
    """Return the peer's address in the desired configuration if the peer answers there, or else the applied one.

    In a hand-over `haop up` cannot apply a new address.
    """
    link = link_of(project.spec)
    applied_peer = link.peer if link else None
    if desired_configuration.differs(project):
        with suppress(ConnectionFailed, Refused):
            wanted = link_of(desired_configuration.read(project).project.spec)
            if wanted and wanted.peer and wanted.peer != applied_peer:
                channel.ask(project.records, wanted.peer, {"ask": "hello"})
                return wanted.peer
    return applied_peer


def _obstacle(cluster: Cluster, paired: Pairing, answer: Mapping[str, Any]) -> Refused | None:
    """Return the reason why a planned hand-over cannot begin; None if it can."""
    anyway = f"to go on without the commits that only {paired.peer} has: {ACCEPT_LOSS}"
    if not answer["primary"]:
        refusal = Refused(f"{paired.peer} has no primary", hint=Hint(f"repair it there: haop up; {anyway}", "up"))
        return None if answer["has_yielded"] else refusal
    node = cluster.engine.observe().nodes[0]
    server = node.server if isinstance(node, Reachable) else None
    if server and server.receiver == "streaming" and server.system_identifier == answer["system"]:
        return None
    if node.service.state is State.RUNNING or node.service.is_restarting:
        # Only the link knows the source's last passwords, and the node may be restarting for a setting.
        follower.await_contact(cluster.project, follower.is_caught_up_or_stuck)
        contact = pairing.read_contact(cluster.project.records)
        here = contact.own.position if contact else None
        is_fresh = cluster.runtime.state(LINK).state is State.RUNNING
        if is_fresh and here and here.is_streaming and here.system == answer["system"]:
            return None
    return Refused(f"{node.name} does not stream from {paired.peer}", hint=f"see why: haop status; {anyway}")


def _plan_alone(cluster: Cluster, paired: Pairing, why: str, *, accept_loss: bool) -> PromotionPlan:
    project, last = cluster.project, last_commit.find(cluster)
    contact = pairing.read_contact(project.records)
    facts = [f"{paired.peer} does not answer ({why})", findings.describe_last_commit(last)]
    facts += _time_of_files(project, paired)
    facts += [f"the last contact was at {findings.format_utc(contact.seen_at)}"] if contact and contact.theirs else []
    if not accept_loss:
        hint = f"if it is lost, make sure that it is off; to go on without its newer commits: {ACCEPT_LOSS}"
        raise Refused("; ".join(facts), hint=hint)
    facts.append("unlogged tables will be empty, and replication slots and later ALTER SYSTEM settings are lost")
    facts += _differing_files(project, paired.term)
    facts += describe_missing(project, paired, can_wait=False)
    return PromotionPlan(
        PromotionKind.ALONE,
        paired.peer,
        tuple(facts),
        _peer_off_question(paired),
        must_confirm_peer_off=True,
        term=paired.term,
        last_commit=last,
    )


def _time_of_files(project: Project, paired: Pairing) -> Iterator[str]:
    """Yield the plan's line about the time of the last complete sync.

    The time is not taken from the contact record: the file sync goes on while this machine's link is stopped.
    """
    if _syncs_files(project):
        yield findings.describe_last_sync(sync_status.read_for_term(project.records, paired.term))
    elif project.spec.application.service:
        yield "haop keeps no copy of the application's files here"


def _differing_files(project: Project, term: int) -> Iterator[str]:
    status = sync_status.read_for_term(project.records, term)
    if _syncs_files(project) and status:
        yield from promotion_warnings(status)
    if status and status.set_aside:
        yield containers.set_aside_warning(project)


def describe_missing(project: Project, paired: Pairing, *, can_wait: bool) -> Iterator[str]:
    """Yield messages about the application's mounts and images that this follower lacks.

    Raises:
        Refused: a mount is not copied, and the promotion can wait. Compose would mount an empty volume instead.
    """
    for finding in coverage.follower_findings(project, paired):
        if can_wait and finding.code == coverage.NOT_COPIED:
            hint = Hint(f"{finding.hint}; or go on without those files: {ACCEPT_LOSS}", includes=[finding.hint])
            raise Refused(finding.message, hint=hint)
        yield finding.message


def _syncs_files(project: Project) -> bool:
    link = link_of(project.spec)
    return bool(link and link.files)


def _peer_off_question(paired: Pairing) -> str:
    return (
        f"If {paired.peer} is running, or starts again and cannot reach this machine, both take writes, and those on "
        f"{paired.peer} will be lost. Is {paired.peer} off?"
    )


def _plan_take_back(project: Project, paired: Pairing, *, accept_loss: bool) -> PromotionPlan:
    try:
        has_conceded = ask_peer(project, {"ask": "concede", "term": 0}, CHECK_SECONDS)["stage"] == Stage.FOLLOWER
    except ConnectionFailed as error:
        if accept_loss:
            lines = (f"{paired.peer} does not answer ({error.message})", "what was written there will be missing here")
            return PromotionPlan(
                PromotionKind.TAKE_BACK, paired.peer, lines, _peer_off_question(paired), must_confirm_peer_off=True
            )
        hint = f"if it is lost, make sure that it is off; to go on without what was written there: {ACCEPT_LOSS}"
        raise Refused(f"{paired.peer} does not answer ({error.message}), and may take writes", hint=hint) from error
    if not has_conceded:
        raise Refused(f"{paired.peer} takes the writes", hint="first get its commits: haop follow; then: haop promote")
    return PromotionPlan(
        PromotionKind.TAKE_BACK, paired.peer, (f"{paired.peer} was not promoted",), "Take the writes here again?"
    )
