"""The five questions with which `haop doctor` begins. An answer is yes only if what protects was seen to work. Pure."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from datetime import datetime

from haop.backup.config import TURN_ON_BACKUPS, Archive, Offsite, archives
from haop.backup.store.verdict import obstacles_of_files
from haop.backup.store_hint import store_hint
from haop.diagnostics.doctor.facts import ALERT, FOLLOWER, Facts
from haop.diagnostics.doctor.gather_files import backs_up_offsite
from haop.model.config.sidecar import LINK
from haop.model.diagnosis import ContainerFacts
from haop.model.finding import NOT_EXAMINED, Gap, Severity
from haop.model.hint import Hint, commands_of
from haop.model.offsite_verdict import OffsiteAnswer

type Obstacle = tuple[str, str]  # why not, and the next step

_GUARD = ("guard-absent", "guard-stalled", "guard-no-runtime", "guard-paused")
_FOLLOWER = (
    "superseded", "source-silent", "source-no-primary", "follower-silent", "follower-broken", "follower-lagging",
    "files-old", NOT_EXAMINED,
)  # fmt: skip
_KILLS = ("kill", "crash", "guard-killed", "host-down")


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """Whether the cluster is protected against one thing."""

    key: str
    question: str
    is_protected: bool
    why: str | None = None  # why not; or how, if that is not obvious
    next_step: str | None = None  # to get protected, or else to prove it
    proved_at: datetime | None = None  # the last drill that passed
    needs_proof: bool = False  # without one it is "not yet proved", and no "yes"


def answers(facts: Facts) -> tuple[Answer, ...]:
    """Return whether a crash, a reboot, a dropped table and a lost machine are covered, and a message is sent."""

    def answer(
        key: str,
        question: str,
        obstacles: Iterator[Obstacle],
        drills: Collection[str],
        drill: str,
        *,
        how: str | None = None,
    ) -> Answer:
        if obstacle := next(_unobserved(facts), None) or next(obstacles, None):
            return Answer(key=key, question=question, is_protected=False, why=obstacle[0], next_step=obstacle[1])
        at = max((at for name, at in facts.protection.proofs.items() if name in drills), default=None)
        is_production = facts.spec.environment == "production" and "drill" in commands_of(drill)
        step = None if at else drill + (" --allow-production" if is_production else "")
        return Answer(key=key, question=question, is_protected=True, why=how, next_step=step, proved_at=at)

    lost = "survives a lost machine"
    message = answer(
        "message",
        "sends a message",
        _messages(facts),
        (ALERT,),
        "haop notify test" if facts.spec.container else Hint("haop drill alert standby-not-streaming", "drill"),
    )
    # Where another machine takes over, the store is a question of its own.
    store: tuple[Answer, ...] = ()
    if Offsite.name in facts.spec.sidecars:
        store = (_offsite(facts, "offsite_store", "restores from the store"),)
    if (own := facts.protection.pairing) and not own.is_ended:
        reboot = ("power-cut",), Hint("haop drill run power-cut", "drill")
        where = "" if facts.spec.follows else f"on {own.peer}: "
        how = f"all but its last commits, after haop promote on {'this machine' if facts.spec.follows else own.peer}"
        machine = answer("lost_machine", lost, _follower(facts), (FOLLOWER,), "", how=how)
        if machine.is_protected and not machine.proved_at:
            machine = replace(machine, next_step=f"{where}haop drill follower")
        if facts.spec.follows:  # the other machine answers the other questions
            message = replace(message, next_step="haop notify test") if message.is_protected else message
            return _with_files(facts, machine), message
    elif _is_spread(facts):
        reboot = ("host-down",), Hint("haop drill run host-down", "drill")
        machine = answer("lost_machine", lost, _other_host(facts), *reboot)
    else:
        by_hand = Hint("reboot, then: haop status")
        reboot = ("power-cut",), by_hand if facts.spec.container else Hint("haop drill run power-cut", "drill")
        machine = _offsite(facts, "lost_machine", lost)
        store = ()
    return (
        answer(
            "crashed_server",
            "survives a crashed server",
            _failover(facts),
            _KILLS,
            Hint("haop drill failover", "drill"),
        ),
        answer("reboot", "survives a reboot", _boot(facts), *reboot),
        answer(
            "dropped_table",
            "survives a dropped table",
            _backups(facts),
            ("restore",),
            Hint("haop drill restore", "drill"),
        ),
        _with_files(facts, machine),
        *store,
        message,
    )


def _with_files(facts: Facts, machine: Answer) -> Answer:
    """Add to the answer about a lost machine which of the application's files would be lost.

    Unless haop backs the files up, yes or no is about the database: the operator may copy them with other tools.
    """
    if backs_up_offsite(facts.spec) and machine.is_protected:
        files_at = None if isinstance(facts.assessment, Gap) else facts.assessment.files_backed_up_at
        findings = [each for found in facts.finding_codes.values() for each in found]
        if obstacle := next(obstacles_of_files(findings, files_at), None):
            return replace(machine, is_protected=False, why=obstacle[0], next_step=obstacle[1], proved_at=None)
        machine = replace(machine, why="; ".join(filter(None, (machine.why, "the store has the application's files"))))
    match facts.protection.uncopied_files:
        case Gap(applies=False):
            files = "haop has no copy of the application's files, such as uploads"
        case Gap(why=why):
            files = f"haop cannot tell which files of the application have no copy: {why}"
        case names:
            files = f"no copy has the application's files in {', '.join(names)}" if names else ""
    return replace(machine, why="; ".join(filter(None, (machine.why, files))) or None)


def _unobserved(facts: Facts) -> Iterator[Obstacle]:
    if isinstance(facts.assessment, Gap):
        step = "haop join" if facts.project.env_mode is None else "haop status"
        yield f"the cluster cannot be examined: {facts.assessment.why}", step
    elif facts.assessment.status.blocked and not facts.primary:
        yield "haop cannot reach the ports of the running nodes", "haop explain port-blocked"
    elif not any(facts.assessment.status.reachable):
        if facts.spec.container:  # haop up does not start it
            yield "haop cannot examine the database", "haop status"
        yield "no node is running", "haop up"


def _of_findings(facts: Facts, *codes: str) -> Iterator[Obstacle]:
    for code in codes:
        yield from ((each.message, each.hint or "haop status") for each in facts.finding_codes.get(code, ()))


def _problems_of(facts: Facts, service: str, but: Collection[str] = ()) -> Iterator[Obstacle]:
    codes = (code for code in facts.finding_codes if code not in but)
    for finding in (each for code in codes for each in facts.finding_codes[code]):
        if finding.node == service and finding.severity is not Severity.INFO:
            yield finding.message, finding.hint or "haop status"


def _streaming(facts: Facts) -> list[str]:
    status = facts.status
    return [node.name for node in status.replaying if status.streams(node.name)] if status else []


def _failover(facts: Facts) -> Iterator[Obstacle]:
    spec = facts.spec
    if spec.container:
        yield "no second server takes over", spec.container.adopt_command
    if spec.deployment.has_guard and not spec.guard.enabled:
        yield "the guard is turned off", "set enabled = true under [guard] in haop.toml, then: haop up"
    yield from _of_findings(facts, "no-primary", "two-primaries", "folder-lost", *_GUARD, "no-candidate", NOT_EXAMINED)
    if not _streaming(facts):
        yield "no standby streams from the primary", "haop status"


def _boot(facts: Facts) -> Iterator[Obstacle]:
    spec = facts.spec
    yield from _of_findings(facts, "folder-lost")
    for name, container in facts.containers.items():
        if isinstance(container, ContainerFacts) and container.fence:
            continue
        if isinstance(container, Gap) or not container.running:
            yield f"{name} is not running, so Docker may not start it", "haop up"
        elif spec.container and name not in spec.sidecars and container.restart not in {"always", "unless-stopped"}:
            yield f"Docker does not start {spec.container}", "give it the restart policy unless-stopped"
        elif container.restart == "no":
            yield f"Docker does not restart {name}", f"docker update --restart unless-stopped {spec.name}-{name}-1"
    if spec.deployment.has_guard and not spec.guard.enabled:
        yield "the guard is turned off", "set enabled = true under [guard] in haop.toml, then: haop up"
    if facts.protection.boot:
        yield facts.protection.boot
    endless = (each for each in facts.finding_codes.get("guard-paused", ()) if each.severity is not Severity.INFO)
    yield from ((each.message, each.hint or "haop status") for each in endless)


def _backups(facts: Facts) -> Iterator[Obstacle]:
    if Archive.name not in facts.spec.sidecars:
        step = f"{TURN_ON_BACKUPS} in {facts.path('haop.toml')}, then: haop up"
        yield "there are no backups", step
    for name in archives(facts.spec.sidecars):
        yield from _problems_of(facts, name, but=("backup-disk", "backup-anew"))
    if isinstance(health := facts.protection.backups, Gap):
        yield f"the backups cannot be examined: {health.why}", "haop backup list"
    elif not health.restorable:
        yield "no backup can be restored yet", "haop backup"


def _offsite(facts: Facts, key: str, question: str) -> Answer:
    """Return the verdict of `haop status` on the offsite store as an answer."""
    verdict = None if isinstance(facts.assessment, Gap) else facts.assessment.offsite
    obstacle = next(_unobserved(facts), None)
    if obstacle or not verdict or Offsite.name not in facts.spec.sidecars:
        why, step = obstacle or ("all data are on this machine", store_hint(facts.spec, facts.path("haop.toml")))
        return Answer(key=key, question=question, is_protected=False, why=why, next_step=step)
    answer = Answer(key=key, question=question, is_protected=False, why=verdict.why, next_step=verdict.next_step)
    if verdict.answer is OffsiteAnswer.NO:
        return answer
    how = (
        verdict.why,
        "the database, in the offsite store; the service is down until haop restore machine with the recovery file",
        "the store has no settings, passwords or certificates" if "offsite-data-only" in facts.finding_codes else "",
    )
    why = "; ".join(filter(None, how))
    return replace(answer, is_protected=True, why=why, proved_at=verdict.proved_at, needs_proof=True)


def _follower(facts: Facts) -> Iterator[Obstacle]:
    yield from _of_findings(facts, *_FOLLOWER)
    yield from _problems_of(facts, LINK)


def _is_spread(facts: Facts) -> bool:
    return len({node.host for node in facts.spec.nodes}) > 1


def _other_host(facts: Facts) -> Iterator[Obstacle]:
    yield from _failover(facts)
    if facts.primary and {*map(facts.spec.host_of, _streaming(facts))} <= {facts.spec.host_of(facts.primary.name)}:
        yield "no standby on another host streams from the primary", "haop status"
    yield from _of_findings(facts, "etcd-silent", "etcd-full")  # the loss of another member may end the quorum


def _messages(facts: Facts) -> Iterator[Obstacle]:
    if facts.protection.notifier:
        yield facts.protection.notifier
