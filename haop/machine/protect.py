"""Carries out `haop protect --all`, `haop up --all` and `haop protect --all --undo`: each is a loop over the stacks."""

import os
import secrets
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from haop.backup import defaults
from haop.backup.config import Archive
from haop.backup.files import jobs as snapshot_jobs
from haop.backup.store.access import STORE
from haop.clients.docker import file_workers
from haop.clients.docker.daemon import Docker
from haop.core.project import toml_text
from haop.errors import Degraded, HaopError, Refused
from haop.machine import children, discovery, file_stack, guard_container, home, index, members, plan
from haop.machine.children import Ended, Job, Outcome
from haop.machine.file_stack import FileStack
from haop.machine.plan import Plan, StackPlan
from haop.machine.records import CONFIG, HOME, MACHINE, Machine, Member, Obstacle, Step
from haop.model.config.sections import NOTIFY_URLS
from haop.model.hint import Hint
from haop.model.text import size
from haop.system import privileges
from haop.system.dialogue import Operator


def begin(machine: Machine, operator: Operator) -> None:
    """Record the machine, and start its guard. A small stack then gets its snapshots while a large one takes hours."""
    MACHINE.write(HOME, machine)
    guard_container.start(machine, operator)


def run(planned: Plan, operator: Operator, earlier_alerts: str = "") -> list[Outcome]:
    """Protect the planned stacks of the recorded machine, and store the index. The caller holds the machine's lock."""
    Path(planned.machine.backup).mkdir(0o755, parents=True, exist_ok=True)
    due = [stack for stack in planned.stacks if stack.is_due]
    ended = _protect(due, earlier_alerts, operator)
    refused = [stack for stack in due if stack.container and ended[stack.member.name].code == Refused.exit_code]
    fallbacks = [_with_dumps(stack, ended[stack.member.name], planned.machine) for stack in refused]
    ended |= _protect(fallbacks, earlier_alerts, operator)
    stacks = {stack.member.name: stack for stack in (*planned.stacks, *fallbacks) if stack not in refused}
    engine = discovery.discover(home.require())
    machine = home.update(
        lambda machine: members.followed(_with_results(machine, [*stacks.values()], ended), engine, time.time())
    )
    outcomes = [_outcome(stack, ended.get(name), machine) for name, stack in stacks.items()]
    return [*outcomes, *publish(operator)]


def join(project: str, operator: Operator) -> None:
    """Protect a new stack for the guard, or record why not."""
    with home.held(HOME, "protect"):
        engine = discovery.discover(machine := home.require())
        stacks = plan.make(machine, engine, [project], {})
        if large := next((stack for stack in stacks if stack.bytes > defaults.UNASKED_BYTES), None):
            name = large.member.name
            hint = f"to protect it: haop protect --all; to leave it out: haop protect --all --skip {name}"
            obstacle = Obstacle(f"it has {size(large.bytes)}, and over 5 GB wait for your answer", hint)
            stacks = [replace(large, obstacle=obstacle)]
        # The `haop up` that gives a project a store would also apply the edits that its owner has not finished.
        waits = Obstacle("its project has no offsite store", "haop protect --all")
        stacks = [replace(stack, obstacle=waits) if stack.found else stack for stack in stacks]
        outcomes = run(Plan(machine=machine, engine=engine, stacks=stacks), operator)
        names = {outcome.name for outcome in outcomes if outcome.code in {0, Degraded.exit_code}}
        home.update(
            lambda present: present.with_members(
                *(replace(member, joined_at=time.time()) for member in present.active if member.name in names)
            )
        )


def publish(operator: Operator) -> list[Outcome]:
    """Store the index, and return the outcome of a failure."""
    if not home.require().store:
        return []
    try:
        with operator.step("store the index"):
            index.publish()
    except HaopError as error:
        summary = f"the store lacks the index, so the recovery file opens no new stack: {error.message}"
        return [Outcome(name="the machine", code=1, summary=summary, hint=error.hint or Hint("haop up --all", "up"))]
    return []


def up(operator: Operator) -> list[Outcome]:
    """Bring each stack and the guard up to this version of haop, and apply the edits of each `haop.toml`."""
    engine = discovery.discover(home.require())
    machine = home.update(lambda present: members.followed(present, engine, time.time()))
    guard_container.jobs_of(machine).provide_image(operator)
    jobs = {}
    for member in machine.active:
        # Only haop's own services restart for a protected container. The nodes of a cluster wait for --yes.
        consent = ["--yes"] if operator.assumes_yes or member.step is Step.PROTECTED else []
        jobs[member.name] = children.command(member.root or str(member.records), "up", *consent)
    ended = children.run_all("update each stack", jobs, operator)
    if machine.store:
        index.write_recovery_file(machine.store)
    return [*(Outcome.of(name, end, "up to date") for name, end in ended.items()), *publish(operator)]


def refresh(stack: FileStack, operator: Operator) -> FileStack:
    """Apply the `haop.toml` of a stack that has only snapshots, select its mounts, and return the stack."""
    member, found = stack.member, discovery.discover(stack.machine).stacks.get(stack.member.project)
    project = found.compose if found else stack.task().stack.project
    config, folder = file_stack.edited_config(member), plan.folder_of(found) if found else member.folder
    stack = FileStack(stack.machine, replace(member, config=config, folder=folder))
    with operator.step("examine the application's mounts"):
        stack.refresh(project, operator)
    machine = home.update(
        lambda machine: machine.with_members(replace(machine.members[member.name], config=config, folder=folder))
    )
    return FileStack(machine, machine.members[member.name])


def undo(operator: Operator) -> list[Outcome]:
    """Remove the guard, and the projects that `haop protect --all` has made. All backups and the index stay."""
    machine = home.require()
    guard_container.stop()
    added = [member for member in machine.members.values() if member.is_added and Path(member.root, "stack").exists()]
    jobs = {member.name: children.command(member.root, "protect", "--undo", "--yes") for member in added}
    ended = children.run_all("remove haop from each database", jobs, operator)
    outcomes = [Outcome.of(name, end, "no longer protected") for name, end in ended.items()]
    for member in (member for member in machine.members.values() if member.name not in ended):
        if member.step is Step.FILES:
            _remove_jobs(member)
            outcomes.append(Outcome(name=member.name, summary="no longer protected"))
        elif member.is_active:
            outcomes.append(Outcome(name=member.name, summary=f"stays {member.step}, with its own recovery file"))
    if not children.exit_code(outcomes):  # Else a repeated command needs the records.
        home.remove()
    return outcomes


def remove(member: Member, operator: Operator) -> list[Outcome]:
    """End the snapshots of one stack, and take it out of the index. Without any stack, the guard ends too."""

    def without_member(machine: Machine) -> Machine:
        others = {name: other for name, other in machine.members.items() if name != member.name}
        skipped = machine.skipped if member.gone_at else sorted({*machine.skipped, member.project})
        return replace(machine, members=others, skipped=skipped)

    machine = home.update(without_member)
    _remove_jobs(member)
    shutil.rmtree(member.records, ignore_errors=True)
    if not (machine.members or machine.is_whole):  # The last index stays, so that the recovery file opens the backups.
        guard_container.stop()
        home.remove()
    return [Outcome(name=member.name, summary="no longer protected"), *(publish(operator) if home.read() else ())]


def _remove_jobs(member: Member) -> None:
    docker = Docker()
    with closing(docker.client):
        file_workers.stop(docker, snapshot_jobs.container_name(f"haop-{member.name}"))
        file_workers.remove_volume(docker, snapshot_jobs.cache_volume(f"haop-{member.name}"))


def _protect(stacks: Sequence[StackPlan], earlier_alerts: str, operator: Operator) -> dict[str, Ended]:
    """Run each stack's command. Those with a base backup or a large snapshot run one after the other."""
    machine = home.update(
        lambda present: present.with_members(
            *(_recorded(stack, present) for stack in stacks if stack.member.step is Step.FILES)
        )
    )
    jobs, queued = dict[str, Job](), list[str]()
    for stack in sorted(stacks, key=lambda stack: stack.member.step is Step.FILES):
        job = _job(stack, machine, earlier_alerts)
        if stack.member.step is not Step.FILES or stack.bytes >= plan.LARGE_BYTES:
            job, queued = replace(job, after=queued), [*queued, stack.member.name]
        jobs[stack.member.name] = job
    ended = children.run_all("protect each stack", jobs, operator)
    # A new store needs a backup, and the snapshots of an earlier release lack the images.
    updated = [stack for stack in stacks if stack.found and ended[stack.member.name].code in {0, Degraded.exit_code}]
    jobs = {}
    for stack in updated:
        request = {"root": stack.member.root, "only_files": not stack.gets_store}
        jobs[stack.member.name] = children.part("backup", {**request, "ends_with_status": True}, after=[*jobs])
    return ended | children.run_all("back up the stacks that have a project", jobs, operator)


def _recorded(stack: StackPlan, machine: Machine) -> Member:
    member = stack.member
    config = file_stack.edited_config(member) or file_stack.DEFAULT_CONFIG
    if stack.exclude:
        exclude = [*dict.fromkeys((*file_stack.parse(config, "", Path()).exclude, *stack.exclude))]
        config = toml_text.with_table(config, Archive.name, {"exclude": exclude})
        CONFIG.write(member.records, config.encode())
    return replace(
        member,
        bytes=stack.bytes or member.bytes,
        id=member.id or secrets.token_hex(8),
        config=config,
        store=members.store_for(machine, member.name),
    )


def _job(stack: StackPlan, machine: Machine, earlier_alerts: str) -> Job:
    member, alerts = stack.member, {NOTIFY_URLS: machine.alerts}
    if member.step is Step.FILES:
        return children.part("protect", {"name": member.name})
    store = members.store_for(machine, member.name) if stack.container else member.store if stack.gets_store else {}
    options = [*(["--offsite", store[STORE]] if store else ()), *(f"--exclude={name}" for name in stack.exclude)]
    if stack.container:
        folder = _backup_folder(machine, member)
        arguments = ("protect", stack.container, "--backup", folder, *options, "--yes")
        return children.command(str(Path(member.root).parent), *arguments, variables={**store, **alerts})
    request = {"root": member.root, "store": store, "exclude": stack.exclude, "alerts": machine.alerts}
    return children.part("update", {**request, "earlier_alerts": earlier_alerts})


def _backup_folder(machine: Machine, member: Member) -> str:
    """Return a project's folder for backups. Root creates it for the owner as whom that project's commands run."""
    folder = Path(machine.backup, member.name)
    if os.geteuid() == 0 and not folder.exists() and (owner := privileges.controlling_user(Path(member.root).parent)):
        folder.mkdir()
        os.chown(folder, owner.uid, owner.gid)
    return str(folder)


def _with_dumps(stack: StackPlan, refusal: Ended, machine: Machine) -> StackPlan:
    """Return the plan of a stack whose PostgreSQL `haop protect` has refused after all. Its snapshots go on."""
    note = f"{stack.container} gets hourly dumps, and no restore to a point in time: {refusal.problem}"
    known = (other.member for other in file_stack.all_of(machine) if other.member.project == stack.member.project)
    member = next(known, None) or replace(stack.member, step=Step.FILES, root="", cluster="", is_added=False)
    exclude = [name for name in stack.exclude if name not in stack.member.inner]
    return replace(stack, member=replace(member, note=note), container="", exclude=exclude)


def _with_results(machine: Machine, stacks: Sequence[StackPlan], ended: Mapping[str, Ended]) -> Machine:
    """Return the machine with its new projects, and with the reason for each stack that has got nothing."""
    obstacles = {
        project: why for project, why in machine.obstacles.items() if all(project != s.member.project for s in stacks)
    }
    for stack in stacks:
        member, end = stack.member, ended.get(stack.member.name)
        if stack.obstacle:
            obstacles[member.project] = replace(stack.obstacle, at=time.time())
        elif end and member.step is not Step.FILES and Path(member.root, "haop.toml").exists():
            machine = machine.with_members(replace(member, gone_at=0))
        elif end and end.code and member.step is not Step.FILES:
            obstacles[member.project] = Obstacle(end.problem, "correct that; then: haop protect --all", time.time())
    return replace(machine, obstacles=obstacles)


def _outcome(stack: StackPlan, ended: Ended | None, machine: Machine) -> Outcome:
    member = machine.members.get(stack.member.name, stack.member)
    if stack.obstacle:
        summary = f"not protected: {stack.obstacle.message}"
        return Outcome(name=member.name, code=3, summary=summary, hint=stack.obstacle.hint)
    if not ended:
        return Outcome(name=member.name, summary=f"left out: {stack.left_out}")
    summary = "protected, with snapshots" if member.step is Step.FILES else "protected, to any point in time"
    outcome = Outcome.of(member.name, ended, summary)
    return replace(outcome, details=[*filter(None, [member.note]), *outcome.details])
