"""Carries out `haop restore machine` for a whole machine: the networks, each stack, and then their protection."""

import os
import pwd
import secrets
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import Path

from haop.application import services
from haop.backup import default_folder
from haop.backup.files.mounts import operator_ids
from haop.backup.store.access import STORE
from haop.clients.docker import creation, file_workers, other_project
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError, Refused
from haop.guard import config as guard
from haop.machine import children, discovery, file_stack, guard_container, home, index, members, protect, restore_stack
from haop.machine.children import Ended, Job, Outcome
from haop.machine.records import HOME, MACHINE, Machine, Member, Step
from haop.machine.restore_plan import BEGUN, BegunRestore, Progressed, StackRestore
from haop.machine.restore_stack import RESTORED
from haop.model.hint import in_folder
from haop.system.dialogue import Operator
from haop.system.progress import NO_PROGRESS


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What the operator has asked for."""

    is_production: bool
    is_whole: bool  # No stack is named, so this machine takes the lost one's place.
    backup: str | None = None
    time: datetime | None = None
    name: str | None = None
    store_time: datetime | None = None
    of_database: Sequence[str] = field(default_factory=tuple)  # the options for the restore of a project


def run(stored: Machine, plans: Sequence[StackRestore], options: Options, operator: Operator) -> list[Outcome]:
    """Bring the planned stacks back, and return an outcome for each. The caller holds the machine's lock."""
    due = {plan.member.name: plan for plan in plans if not plan.obstacle}
    backup = _backup_folder(stored, options.backup)
    progress = {name: replace(plan.progress, at=plan.progress.at or time.time()) for name, plan in due.items()}
    _record(stored, progress)
    if options.is_production and options.is_whole and not home.read():
        _take_over(stored, backup, operator)
    _create_networks([plan.member for plan in due.values()], operator)
    ended = {name: failure for name, plan in due.items() if (failure := _prepare_folders(plan, backup))}
    new = {name: plan for name, plan in due.items() if name not in ended and not plan.progress.is_restored}
    jobs = {name: _job(plan, [*due.values()], options, backup) for name, plan in new.items()}
    # An application that is back takes uploads, so its snapshots do not wait for the restore of a larger stack.
    present = _successor(stored) if options.is_production else None
    early = [name for name in jobs if present and name in present.members and due[name].member.step is Step.FILES]
    resumes = {f"the snapshots of {name}": children.part("resume", {"name": name}, [name]) for name in early}
    for name, end in children.ends_of("restore each stack", resumes | jobs, operator):
        if name in jobs:
            ended[name], progress[name] = end, _progressed(due[name], progress[name], end, options)
            _record(stored, progress)
        if name in early and progress[name].is_production:
            with suppress(HaopError):  # A guard that does not start holds up no restore. The end reports it.
                guard_container.start(home.update(partial(_with_arrived, back=[due[name]])), NO_PROGRESS)
    if options.is_production:
        rehearsed = [plan for plan in due.values() if plan.progress.is_restored and not plan.progress.is_production]
        ended |= _end_rehearsals(stored, rehearsed, operator)
    # An application may not start without another stack, such as a proxy without the servers behind it.
    failed = {name: replace(job, after=()) for name, job in jobs.items() if ended[name].code == 1}
    if failed.keys() < jobs.keys():
        for name, end in children.ends_of("try again, now that the other stacks are back", failed, operator):
            ended[name], progress[name] = end, _progressed(due[name], progress[name], end, options)
            _record(stored, progress)
    progress |= {name: _progressed(due[name], progress[name], end, options) for name, end in ended.items()}
    _record(stored, progress)
    outcomes = [_outcome(plan, ended.get(plan.member.name), options) for plan in plans]
    if options.is_whole:
        lacking = (project.removeprefix("/") for project in stored.unprotected)
        outcomes += [Outcome(name=name, code=3, summary="not restored: it was not protected") for name in lacking]
    if options.is_production:
        back = [plan for name, plan in due.items() if progress[name].is_production]
        outcomes += _protect(stored, back, operator)
    return outcomes


def _record(stored: Machine, progress: Mapping[str, Progressed]) -> None:
    url, earlier = stored.store[STORE], BEGUN.read(HOME)
    BEGUN.write(
        HOME, BegunRestore(url=url, stacks={**(earlier.stacks if earlier and earlier.url == url else {}), **progress})
    )


def _progressed(plan: StackRestore, before: Progressed, ended: Ended, options: Options) -> Progressed:
    """Return how far a stack has come. One without a project goes on until it is complete; a project cannot."""
    outcome = ended.document.get("outcome")
    if not outcome or (plan.member.step is Step.FILES and not outcome["complete"]):
        return before
    lacks = [remark["message"] for remark in (*outcome["missing"], *outcome["unknown"])]
    return replace(before, is_restored=True, is_production=options.is_production, lacks=lacks or before.lacks)


def _end_rehearsals(stored: Machine, plans: Sequence[StackRestore], operator: Operator) -> dict[str, Ended]:
    """Make rehearsals production, and start them. One whose store has later data is refused."""
    roots = {project.spec.name: project.root for project in discovery.discover(stored).projects} if plans else {}
    jobs = {
        plan.member.name: children.command(roots[plan.member.cluster], "restore", "machine", "--production")
        for plan in plans
        if plan.member.cluster in roots
    }
    ended = children.run_all("end the rehearsals of the databases", jobs, operator)
    jobs = {}
    for plan in plans:
        if plan.member.name not in ended or "outcome" in ended[plan.member.name].document:
            request = {"member": plan.member, "progress": plan.progress}
            jobs[plan.member.name] = children.part("start", request, plan.after)
        elif ended[plan.member.name].code == Refused.exit_code:
            refusal = ended[plan.member.name]
            error = {"error": next(iter(refusal.warnings), refusal.problem), "hint": restore_stack.END_REHEARSAL}
            ended[plan.member.name] = replace(refusal, document=error)
    return ended | children.run_all("start the applications", jobs, operator)


def _backup_folder(stored: Machine, given: str | None) -> Path:
    """Return the folder for this machine's backups: the given one, its own, the lost machine's, or the default."""
    present, former = home.read(), Path(stored.backup)
    is_possible = os.access(former if former.exists() else former.parent, os.W_OK | os.X_OK, effective_ids=True)
    folder = (
        given or (present and present.backup) or (former if is_possible else default_folder.preferred("machine", ()))
    )
    if not folder:
        raise default_folder.no_folder()
    Path(folder).mkdir(0o755, parents=True, exist_ok=True)
    return Path(folder)


def _create_networks(chosen: Sequence[Member], operator: Operator) -> None:
    """Create all networks before any stack starts, so that none loses its subnet to another one."""
    uses = [pair for member in chosen for pair in member.networks.items()]
    fixed, docker = {name for name, network in uses if network.needs_subnet}, Docker()
    with closing(docker.client), operator.step("create the networks"):
        for name, network in sorted(dict(uses).items(), key=lambda pair: pair[0] not in fixed):
            with suppress(HaopError):  # The restore of each stack that needs it says why.
                creation.create_network(docker, network.settings, needs_subnet=name in fixed)


def _prepare_folders(plan: StackRestore, backup: Path) -> Ended | None:
    """Create a stack's folder, and return any failure. Root gives it to its former owner, who can use Docker here."""
    member, folder = plan.member, Path(plan.progress.folder)
    try:
        member.records.mkdir(parents=True, exist_ok=True)
        if not plan.progress.folder or os.path.lexists(folder):
            return None
        try:
            folder.mkdir(parents=True)
        except PermissionError:
            docker = Docker()
            file_workers.create_private_folder(docker, guard.image()["image"], str(folder), *operator_ids(docker))
        if member.root and os.geteuid() == 0 and (owner := _docker_user(member.owner)):
            (backup / member.name).mkdir(exist_ok=True)
            for path in (folder, backup / member.name):
                os.chown(path, owner.pw_uid, owner.pw_gid)
    except (HaopError, OSError) as error:
        return Ended(1, {"error": f"cannot create {folder}: {error}"})
    return None


def _docker_user(name: str) -> pwd.struct_passwd | None:
    with suppress(KeyError, OSError):
        user = pwd.getpwnam(name)
        return user if Path(home.socket()).stat().st_gid in os.getgrouplist(name, user.pw_gid) else None
    return None


def _job(plan: StackRestore, plans: Sequence[StackRestore], options: Options, backup: Path) -> Job:
    member, progress = plan.member, plan.progress
    if member.step is Step.FILES:
        request = restore_stack.Request(
            member=member,
            folder=progress.folder,
            starts=options.is_production,
            time=options.time,
            name=options.name,
            store_time=options.store_time,
            shared=plan.shared,
        )
        return children.part("restore", request, plan.after)
    is_second = next(other for other in plans if other.member.project == member.project) is not plan
    arguments = ["restore", "machine", member.store[STORE], "--backup", str(backup / member.name), *options.of_database]
    arguments += ["--production"] * options.is_production + ["--no-files"] * is_second
    return children.command(progress.folder, *arguments, "--yes", variables=member.store, after=plan.after)


def _outcome(plan: StackRestore, ended: Ended | None, options: Options) -> Outcome:
    name, place = plan.member.name, f" in {plan.progress.folder}" if plan.progress.folder else ""
    if plan.obstacle:
        return Outcome(name=name, code=3, summary=f"not restored: {plan.obstacle}")
    if not ended:
        return _observed(plan)
    if not (outcome := ended.document.get("outcome")):
        hint = in_folder(ended.hint, plan.progress.folder) if ended.hint and place else ended.hint
        return Outcome(name=name, code=1, summary=f"failed: {ended.problem}", hint=hint)
    kinds: Mapping[str, str] = {"missing": "missing", "unknown": "unknown", "notes": "note"}
    details = [f"{word}: {remark['message']}" for key, word in kinds.items() for remark in outcome[key]]
    if ended.code and outcome["complete"]:
        details.append(f"warning: {ended.problem}")
    state = (
        "is incomplete" if not outcome["complete"] else "is back" if options.is_production else "is back as a rehearsal"
    )
    restored = "".join(f"; restored {part}" for part in outcome["restored"])
    return Outcome(
        name=name, code=ended.code, summary=f"{state}{place}{restored}", details=details, hint=outcome["next_step"]
    )


def _observed(plan: StackRestore) -> Outcome:
    """Return the outcome of a stack that an earlier call has brought back."""
    name, progress = plan.member.name, plan.progress
    if not progress.is_production:
        return Outcome(
            name=name, code=3 if progress.lacks else 0, summary="is back as a rehearsal", details=progress.lacks
        )
    with other_project.opened(plan.member.project) as docker:
        # A container that did not run on the lost machine has never started here.
        containers = [container for container in docker.containers() if container.state != "created" or progress.lacks]
    if problems := [*services.problems(containers, ())]:
        return Outcome(name=name, code=3, summary=f"is back, but {'; '.join(problems)}", details=progress.lacks)
    return Outcome(name=name, summary="is back already", details=progress.lacks)


def _take_over(stored: Machine, backup: Path, operator: Operator) -> None:
    """Make this machine the one of the index, before an application runs here. The former one then starts none."""
    machine = replace(
        stored,
        id=secrets.token_hex(8),
        replaces=stored.id,
        engine=discovery.engine_id(),
        backup=str(backup),
        obstacles={},
    )
    awaited = (replace(member, is_awaited=not member.gone_at) for member in stored.members.values())
    MACHINE.write(HOME, machine.with_members(*awaited))
    index.write_recovery_file(stored.store)
    protect.publish(operator)  # A failure holds up no restore. The attempt at the end reports it.


def _successor(stored: Machine) -> Machine | None:
    """Return this machine's record, if it has taken the index over."""
    present = home.read()
    return present if present and present.store.get(STORE) == stored.store[STORE] else None


def _with_arrived(machine: Machine, back: Sequence[StackRestore]) -> Machine:
    """Return the machine with the stacks that are back as its active members."""
    arrived = [
        replace(
            plan.member,
            folder=plan.progress.folder if plan.member.folder else "",
            id=secrets.token_hex(8),  # The lost machine may return, and go on with its own snapshots.
            gone_at=0,
            is_awaited=False,
            joined_at=0,
        )
        for plan in back
        if not machine.members.get(plan.member.name, plan.member).is_active
    ]
    skipped = {*machine.skipped} - {member.project for member in arrived}
    return replace(machine.with_members(*arrived), skipped=sorted(skipped))


def _protect(stored: Machine, back: Sequence[StackRestore], operator: Operator) -> list[Outcome]:
    """Let this machine go on with the backups of the stacks that are back, if it has taken the index over."""
    if not (present := _successor(stored)):
        names = ", ".join(plan.member.name for plan in back if plan.member.step is Step.FILES)
        if names:
            operator.warn(f"this machine takes no snapshots of {names} yet", "haop protect --all --offsite URL")
        return []
    engine = discovery.discover(present)
    machine = home.update(lambda machine: members.followed(_with_arrived(machine, back), engine, time.time()))
    restored = [stack.member.name for stack in file_stack.all_of(machine) if RESTORED.exists(stack.records)]
    jobs = {name: children.part("resume", {"name": name}) for name in restored}
    ended = children.run_all("let the snapshots go on", jobs, operator)
    outcomes = [
        Outcome(name=name, code=3, summary=f"gets no snapshots: {end.problem}", hint=end.hint)
        for name, end in ended.items()
        if end.code
    ]
    outcomes += protect.publish(operator)
    guard_container.start(machine, operator)
    return outcomes
