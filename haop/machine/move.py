"""`haop backup --all`, and the planned move of `--stop-applications` with its way back."""

import time
from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial

from haop.application import services
from haop.application.compose_project import ComposeProject
from haop.backup import commands
from haop.backup.config import Offsite
from haop.backup.files import commands as snapshots
from haop.backup.files import path_users
from haop.backup.files.feature import ClusterBackups, task_of
from haop.backup.files.protocol import MOVED
from haop.backup.files.records import SELECTION
from haop.backup.files.task import Task
from haop.backup.service import OffsiteStore
from haop.backup.store import hooks
from haop.clients.docker import other_project
from haop.core.cluster import Cluster
from haop.core.operations import down
from haop.core.project import guard_hold
from haop.errors import Degraded, HaopError, Refused
from haop.machine import children, discovery, file_stack, findings, guard_container, home, index, protect
from haop.machine.children import Job, Outcome
from haop.machine.discovery import Engine
from haop.machine.records import HOME, MOVE, Machine, Member, Step
from haop.model.hint import Hint
from haop.model.service import State
from haop.system.dialogue import Operator
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_UPLOAD_SECONDS = 900.0  # for the WAL since the last backup
_NOT_STARTED = 1  # the exit code of a stack whose containers lack their restart policies


def back_up(machine: Machine, operator: Operator, *, full: bool) -> list[Outcome]:
    """Take a backup of each stack, and return when the store has them."""
    ended = children.run_all("back up each stack", _jobs(machine, {"full": full}, {}), operator)
    return [*(Outcome.of(name, end, "backed up") for name, end in ended.items()), *protect.publish(operator)]


def require_movable(machine: Machine, engine: Engine) -> None:
    """Refuse a move that would lose a stack, or a part of one."""
    if without_store := [member.name for member in machine.active if not member.store]:
        hint = "haop protect --all" + ("" if machine.store else " --offsite URL")
        raise Refused(f"a move goes through the offsite store, which lacks {', '.join(without_store)}", hint=hint)
    if names := ", ".join(project.removeprefix("/") for project in machine.unprotected):
        hint = "protect it: haop protect --all; or leave it out: haop protect --all --skip NAME"
        raise Refused(f"a move would lose what is not protected: {names}", hint=hint)
    for member in machine.active:
        for finding in findings.without_files(member, engine):
            raise Refused(f"a move would lose files: {finding.message}", hint=finding.hint)
        with other_project.opened(member.project) as docker:
            for container in (c for c in docker.containers() if c.is_removed_at_stop and not c.is_one_off):
                hint = f"create it again without --rm; or leave it out: haop protect --all --skip {member.name}"
                raise Refused(f"Docker deletes the container {container.service} when it stops", hint=hint)


def leave(machine: Machine, engine: Engine, operator: Operator) -> list[Outcome]:
    """Stop the applications, take the last backups, and leave all of it stopped. A failure takes the way back."""
    index.publish()  # It shows that the store answers, before anything stops.
    if MOVE.exists(HOME):  # The backups need the databases, which an earlier call may have stopped.
        go_back(operator, starts_applications=False)
    try:
        stopped = _stop_applications(machine, engine, operator)
        ended = children.run_all(
            "take the last backup of each stack", _jobs(machine, {"is_last": True}, stopped), operator
        )
    except HaopError, OSError:
        go_back(operator)
        raise
    outcomes = [Outcome.of(name, end, "stopped, and the store has all of it") for name, end in ended.items()]
    if failed := [replace(outcome, code=1) for outcome in outcomes if outcome.code]:
        operator.caution("a backup has failed, so the applications start again")
        return [*failed, *go_back(operator)]
    return outcomes


def go_back(operator: Operator, *, starts_applications: bool = True) -> list[Outcome]:
    """Start haop's services and the applications that a move has stopped, and observe them."""
    machine, stopped = home.require(), MOVE.read(HOME) or {}
    engine = discovery.discover(machine)
    for member in machine.active:  # `haop up` starts no protected container.
        with suppress(HaopError):  # That command reports it.
            path_users.start(member.project, _databases(member, engine) & {*stopped.get(member.name, ())})
    jobs = {member.name: children.command(member.root, "up") for member in machine.active if member.root}
    ended = children.run_all("start the databases and their backups", jobs, operator)
    if not starts_applications:
        return []
    members = [member for member in machine.active if stopped.get(member.name)]
    with operator.step("start the applications"), ThreadPoolExecutor(len(members) or 1) as pool:
        outcomes = [*pool.map(partial(_start, stopped=stopped), members)]
    if not any(outcome.code == _NOT_STARTED for outcome in outcomes):  # Else a repeated command needs the policies.
        MOVE.remove(HOME)
    guard_container.start(machine, operator)
    failed = (Outcome.of(name, end, "") for name, end in ended.items() if end.code not in {0, Degraded.exit_code})
    return [*outcomes, *failed]


def last_backup(cluster: Cluster, paused: Mapping[str, str], operator: Operator) -> None:
    """Back a project up, stop its database, and stop haop's services once the store has the last commit.

    The database stops before that wait, so a client outside the application cannot write behind it.
    """
    task = task_of(cluster)
    with ExitStack() as held:
        held.enter_context(guard_hold.hold(cluster.project))
        if task:
            with operator.step("wait for any running snapshot") as report:
                held.enter_context(snapshots.in_turn(task, report))
        hooks.await_backup(cluster, commands.take(cluster, operator), operator)
        with operator.step("stop the database"):
            if task and cluster.project.spec.container:
                path_users.stop(task.stack.project.name, paused)
            elif container := cluster.project.spec.container:
                path_users.stop(container.project or f"/{container.name}", paused)
            nodes = [node.name for node in cluster.project.spec.managed_nodes]
            for node in (name for name in down.stop_order(cluster, nodes) if name in nodes):
                cluster.engine.stop(node)
        _await_wal(cluster, operator)
        if task:
            last_snapshot(task, [ClusterBackups(cluster)], paused, operator)
        # The guard has to end before it gets the turn, or its snapshot would follow the last one.
        down.down(cluster, operator, volumes=False, report=lambda _line: None)


def last_snapshot(task: Task, databases: list[ClusterBackups], paused: Mapping[str, str], operator: Operator) -> None:
    """Take the snapshot of a stopped application, which records its containers as they ran. The caller has the turn."""
    last = replace(task, paused=paused, tags={**task.tags, MOVED: "yes"})
    with operator.step("back up the application's files") as report:
        taken = last.take_snapshot(databases, report, checks=True)
    recorded = task.status.read()
    # If this machine goes on after all, a snapshot without that tag is due at once.
    task.status.update(lambda status: replace(status, selection=""))
    snapshots.require_complete(task, taken, recorded)


def _jobs(machine: Machine, request: Mapping[str, bool], stopped: Mapping[str, Mapping[str, str]]) -> dict[str, Job]:
    """Return the jobs of the backups. The base backups run one after the other."""
    jobs, queued = dict[str, Job](), list[str]()
    for member in sorted(machine.active, key=lambda member: member.step is Step.FILES):
        details = {**request, "name": member.name, "root": member.root, "paused": stopped.get(member.name, {})}
        jobs[member.name] = children.part("backup", details, after=queued if member.root else ())
        queued = [*queued, member.name] if member.root else queued
    return jobs


def _stop_applications(machine: Machine, engine: Engine, operator: Operator) -> dict[str, dict[str, str]]:
    """Record the running containers, keep them from starting at a boot, and stop all but the databases' own."""
    with operator.step("wait for any running snapshot") as report, ExitStack() as turns:
        for stack in (stack for stack in file_stack.all_of(machine) if SELECTION.exists(stack.records)):
            turns.enter_context(snapshots.in_turn(stack.task(), report))
        guard_container.stop()  # A job that it left behind would hold up the last snapshot for a minute.
    stopped, members = MOVE.read(HOME) or {}, [member for member in machine.active if member.project in engine.stacks]
    for member in members:
        with other_project.opened(member.project) as docker:
            running = {c.id: c.restart for c in docker.containers() if c.runs and not c.is_one_off}
        stopped[member.name] = {**running, **stopped.get(member.name, {})}
    MOVE.write(HOME, stopped)

    def stop(member: Member) -> None:
        with other_project.opened(member.project) as docker:
            containers = docker.containers()
            for container in (container for container in containers if container.id in stopped[member.name]):
                docker.set_restart(container, "no")
        path_users.stop(
            member.project, {container.id for container in containers if container.runs} - _databases(member, engine)
        )

    with operator.step("stop the applications"), ThreadPoolExecutor(len(members) or 1) as pool:
        list(pool.map(stop, members))
    return stopped


def _databases(member: Member, engine: Engine) -> set[str]:
    """Return the IDs of the containers that a member's projects protect, or that lead to their nodes."""
    projects = engine.projects_of(member.project) if member.root else []
    names = {
        spec.container.service or spec.container.name if spec.container else spec.application.service
        for spec in (p.spec for p in projects)
    }
    with other_project.opened(member.project) as docker:
        return {container.id for container in docker.containers() if container.service in names}


def _start(member: Member, stopped: Mapping[str, Mapping[str, str]]) -> Outcome:
    policies, code = stopped[member.name], _NOT_STARTED
    try:
        with other_project.opened(member.project) as docker:
            containers = [container for container in docker.containers() if container.id in policies]
            for container in containers:
                docker.set_restart(container, policies[container.id])
        code = Degraded.exit_code
        path_users.start(member.project, policies)
        names: Collection[str] = {container.service for container in containers}
        services.require_running(ComposeProject(name=member.project, folder="", files=()), names, (), NO_PROGRESS)
    except HaopError as error:
        hint = Hint("haop up --all", "up") if code == _NOT_STARTED else error.hint
        return Outcome(name=member.name, code=code, summary=f"does not run again: {error.message}", hint=hint)
    return Outcome(name=member.name, summary="runs again")


def _await_wal(cluster: Cluster, operator: Operator) -> None:
    """Wait until the store has all that the archive had when the database had stopped."""
    stopped_at, store = time.time(), OffsiteStore.of(cluster)

    def has_all() -> bool:
        if cluster.runtime.state(Offsite.name).state is not State.RUNNING:
            raise Refused("the offsite service does not run")
        with tolerated("the offsite service was not hurried"):
            cluster.runtime.run_script(store.service, "hurry")
        synced_at = commands.health(cluster, asks_primary=False).offsite_synced_at
        return bool(synced_at and synced_at.timestamp() > stopped_at)

    with operator.step("copy the last commits to the offsite store"):
        wait_until(has_all, deadline=_UPLOAD_SECONDS, pause=2, waiting_for="the last commits in the store")
