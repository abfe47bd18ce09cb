"""Plans what `haop protect --all` does for each stack, and measures what that uploads. Changes nothing."""

import math
import os
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application.nesting import is_below
from haop.application.stack import Stack
from haop.backup.config import Archive, archive_with_files
from haop.backup.files import deployed, mounts
from haop.backup.files import plan as files
from haop.backup.files.records import SELECTION
from haop.backup.store.access import STORE
from haop.core.project import location
from haop.errors import HaopError, Refused
from haop.guard import config as guard
from haop.machine import file_stack, findings, members
from haop.machine.discovery import Engine, FoundProject, FoundStack, name_of
from haop.machine.records import Machine, Member, Obstacle, Step
from haop.model.text import one_line, size
from haop.steps.protect import plan as database
from haop.steps.protect.detection import is_server, may_be_postgres

LARGE_BYTES = 10**9  # The plan names such a mount.


@dataclass(frozen=True, slots=True, kw_only=True)
class StackPlan:
    """What one stack gets. With `left_out` or an obstacle it gets nothing."""

    member: Member  # A new project has only its name, its stack and its folders.
    is_new: bool = False
    container: str = ""  # that gets a project of haop
    found: FoundProject | None = None  # the project that the stack has already
    gets_store: bool = False
    exclude: Sequence[str] = ()
    bytes: int = 0
    details: Sequence[str] = ()
    left_out: str = ""
    obstacle: Obstacle | None = None

    @property
    def is_due(self) -> bool:
        return not (self.left_out or self.obstacle)

    def lines(self) -> Iterator[str]:
        """Yield the stack's line of the plan, and what the owner should know before the upload."""
        where = f" ({self.member.folder})" if self.member.folder else ""
        yield one_line(f"{self.member.name}{where}: {self._action()}")
        yield from (f"  {one_line(detail)}" for detail in self.details)

    def _action(self) -> str:
        if self.obstacle:
            return f"cannot be protected: {self.obstacle.message}"
        if self.left_out:
            return f"left out: {self.left_out}"
        if self.found:
            store = "gets the machine's store" if self.gets_store else "joins with its backups as they are"
            if not self.gets_store and self.found.store:
                store += f", in {self.found.store[STORE]}"
            return f"{self.found.step} already; {store}" + f"; {size(self.bytes)} of files" * bool(self.bytes)
        if self.container:
            return f"continuous backups of PostgreSQL in {self.container}, and snapshots; {size(self.bytes)}"
        return f"snapshots, with its images and dumps; {size(self.bytes)}" if self.is_new else "its snapshots go on"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A machine as it will be, and the way there."""

    machine: Machine
    engine: Engine
    stacks: Sequence[StackPlan]

    def lines(self) -> Iterator[str]:
        """Yield the plan for the operator."""
        machine = self.machine
        for stack in self.stacks:
            yield from stack.lines()
        if self.engine.without_data and machine.is_whole:
            names = ", ".join(self.engine.without_data)
            yield one_line(f"not backed up, because they have no Compose project and no writable mount: {names}")
        if machine.store:
            total = size(sum(stack.bytes for stack in self.stacks if stack.is_due))
            yield f"upload {total} to {members.root_of(machine.store)}, encrypted; a monthly drill downloads it again"
        else:
            yield "without --offsite URL, a lost machine does not come back"
        local = "the backups of PostgreSQL also" if machine.store else "the backups"
        yield f"{local} go into {machine.backup}; no container of yours restarts"
        if machine.is_whole:
            yield "a new stack joins by itself once it has run for an hour, unless it has over 5 GB; you get a message"
            yield "to leave a stack out: --skip NAME; a part of one: --exclude NAME:MOUNT"


def make(
    machine: Machine, engine: Engine, only: Collection[str] | None, exclude: Mapping[str, Sequence[str]]
) -> list[StackPlan]:
    """Return the plan of each stack, or of those of `only`. `exclude` has further exclusions by stack."""
    projects = sorted({*engine.stacks, *(project.project for project in engine.projects), *engine.swarm_services})
    latest_last = sorted(machine.members.values(), key=lambda member: member.gone_at or math.inf)
    names = {member.project: member.name for member in latest_last}
    for project in projects:
        names.setdefault(project, members.unused_name(project, {*machine.members, *names.values()}))
    due = [project for project in projects if only is None or project in only]
    folders = {folder_of(engine.stacks[project]) for project in {*due} & engine.stacks.keys() - {*machine.skipped}}
    folders |= {member.folder for member in machine.active if member.project not in machine.skipped}

    def plan(project: str) -> list[StackPlan]:
        stack = engine.stacks.get(project)
        member = Member(name=names[project], step=Step.FILES, project=project, folder=folder_of(stack) if stack else "")
        if project in machine.skipped:
            return [StackPlan(member=member, left_out="you have skipped it")]
        if found := engine.projects_of(project):
            plans = _of_projects(found, member, machine, exclude.get(project, ()))
            return [_with_upload(plan, stack, machine) for plan in plans]
        if not stack:
            return [StackPlan(member=member, obstacle=findings.obstacle_of(project, machine, engine))]
        try:
            return [_of_stack(stack, member, machine, [*exclude.get(project, ())], _inner(stack, machine, folders))]
        except (HaopError, OSError) as error:
            skip = f"to leave it out: haop protect --all --skip {shlex.quote(stack.name)}"
            hint = error.hint + "; then: haop protect --all" if isinstance(error, HaopError) and error.hint else skip
            return [StackPlan(member=member, obstacle=Obstacle(one_line(str(error)), hint))]

    with ThreadPoolExecutor(4) as pool:
        return [stack for stacks in pool.map(plan, due) for stack in stacks]


def folder_of(stack: FoundStack) -> str:
    """Return the folder with a stack's Compose files; "" if this machine's disk has none."""
    project = stack.compose
    return project.folder if project.folder and deployed.is_on_disk(project) else ""


def servers_of(stack: FoundStack) -> list[str]:
    """Return the names of a stack's containers that are PostgreSQL servers."""
    return sorted(name_of(entry) for entry in stack.containers if may_be_postgres(entry) and is_server(entry))


def has_supported_server(stack: FoundStack) -> bool:
    """Return whether a stack has a PostgreSQL of a version that `haop protect SERVICE` takes."""
    servers = (database.find_container(name, Path(folder_of(stack))) for name in servers_of(stack))
    return any(not (server.version and server.needs_dump) for server in servers)


def _of_projects(
    projects: Sequence[FoundProject], new: Member, machine: Machine, exclude: Sequence[str]
) -> Iterator[StackPlan]:
    taken = {*machine.members}
    for project in projects:
        known = (member for member in machine.members.values() if member.cluster == project.spec.name)
        member = next(known, None) or members.of_project(project, taken)
        member, taken = replace(member, folder=new.folder or member.folder), {*taken, member.name}
        if project.why_left_out:
            yield StackPlan(member=member, left_out=project.why_left_out)
        elif Archive.name not in project.spec.sidecars or not location.is_project(Path(project.root)):
            reason = "its haop.toml has no backups" if location.is_project(Path(project.root)) else "its folder is lost"
            yield StackPlan(member=member, obstacle=Obstacle(reason, "see what to do: haop list"))
        elif machine.store and project.store.get(STORE) == members.root_of(machine.store):
            raise Refused(
                f"--offsite: {project.store[STORE]} is the store of {member.name}", hint="name another prefix"
            )
        else:
            root, _, prefix = project.store.get(STORE, "").rpartition("/")
            is_ours = not project.store or root in {members.root_of(machine.store), *machine.former_stores}
            wanted = members.store_for(machine, prefix or member.name)
            gets_store = bool(machine.store and is_ours and project.store != wanted)
            member = replace(member, store=wanted if gets_store else project.store)
            yield StackPlan(member=member, found=project, gets_store=gets_store, exclude=exclude)


def _with_upload(plan: StackPlan, stack: FoundStack | None, machine: Machine) -> StackPlan:
    """Return the plan of a project with the size of its files, if it gets a new store."""
    archive = archive_with_files(plan.found.spec.sidecars) if plan.found and plan.gets_store else None
    with suppress(HaopError, OSError):  # Its `haop up` reports mounts that cannot be examined.
        if stack and archive:
            measured = _measure(Stack(stack.compose), machine, [*archive.exclude, *plan.exclude])
            return replace(plan, bytes=measured.bytes, details=[*_large(measured)])
    return plan


def _inner(stack: FoundStack, machine: Machine, folders: Collection[str]) -> list[str]:
    """Return the folders of other stacks within a stack's mounts. Compose is asked only if there may be one."""
    if not any(is_below(folder, place) for folder in folders for place in (*stack.mounts, folder_of(stack) or "/")):
        return []
    return members.inner_folders(mounts.select(Stack(stack.compose), machine.backup, (), None).manifest, folders)


def _of_stack(stack: FoundStack, member: Member, machine: Machine, exclude: list[str], inner: list[str]) -> StackPlan:
    """Return the plan of a stack without a project. A PostgreSQL that `haop protect` refuses gets the dumps."""
    known, servers, notes = machine.members.get(member.name), list[database.Plan](), list[str]()
    for name in servers_of(stack):
        try:
            container = database.find_container(name, base := Path(member.folder or Path.home()))
            root = database.project_folder(container, base, None, None)
            servers.append(database.examine(container, root, None))
        except HaopError as error:
            notes.append(f"{name} gets hourly dumps, and no restore to a point in time: {error.message}")
    if servers:
        largest, *others = sorted(servers, key=lambda server: -server.database_bytes)
        notes += [f"{other.container.name} gets hourly dumps, as a stack's second server" for other in others]
        if known and known.step is Step.FILES:  # Its snapshots keep their prefix.
            exclude += file_stack.parse(known.config, "", Path()).exclude
            member = replace(member, name=members.unused_name(stack.project, machine.members))
        measured = _measure(largest.application, machine, [*exclude, *inner])
        return StackPlan(
            member=replace(
                member,
                step=Step.PROTECTED,
                inner=inner,
                root=str(largest.root),
                cluster=largest.spec.name,
                is_added=True,
            ),
            is_new=True,
            container=largest.container.name,
            exclude=(*exclude, *inner),
            bytes=measured.bytes + largest.database_bytes,
            details=[*notes, *_remarkable(measured)],
        )
    if known and known.step is not Step.FILES:
        known, member = None, replace(member, name=members.unused_name(stack.project, machine.members))
    if known and known.is_awaited:  # The lost machine may return, and go on with its own snapshots.
        known = replace(known, id="")
    member = replace(
        known or member, folder=member.folder, inner=inner, note="; ".join(notes), gone_at=0, is_awaited=False
    )
    declined = file_stack.parse(member.config, "", Path()).exclude
    exclude = [name for name in dict.fromkeys(exclude) if name not in declined]
    has_snapshots = SELECTION.exists(member.records) and (
        not machine.store or members.is_in_store(member.store, machine.store)
    )
    if known and known.is_active and has_snapshots and not exclude:
        return StackPlan(member=member, details=notes)
    measured = _measure(Stack(stack.compose), machine, [*declined, *exclude, *inner])
    details = [*notes, *_remarkable(measured)]
    return StackPlan(member=member, is_new=True, exclude=exclude, bytes=measured.bytes, details=details)


def _measure(stack: Stack, machine: Machine, exclude: Sequence[str]) -> files.FilesPlan:
    return files.make(stack, os.path.realpath(machine.backup), exclude, guard.image()["image"])


def _large(measured: files.FilesPlan) -> Iterator[str]:
    yield from (f"large: {name} has {size(of.bytes)}" for name, of in measured.sizes.items() if of.bytes >= LARGE_BYTES)


def _remarkable(measured: files.FilesPlan) -> Iterator[str]:
    yield from _large(measured)
    yield from (f"not backed up: {name} ({why})" for name, why in measured.selection.unsaved.items())
    yield from (f"not backed up: {name} (excluded, or another stack)" for name in measured.exclude)
