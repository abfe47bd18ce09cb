"""Chooses the stacks that `haop restore machine` brings back, their folders, and their order. Changes nothing."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from haop.application.mount_limits import is_below, is_in
from haop.backup.files.choice import moment
from haop.core.state.record import Record
from haop.errors import Refused
from haop.machine.discovery import Engine
from haop.machine.records import Machine, Member, Step
from haop.model.text import one_line


@dataclass(frozen=True, slots=True, kw_only=True)
class Progressed:
    """How far the restore of one stack has come."""

    folder: str
    is_restored: bool = False
    is_production: bool = False  # Else it is a rehearsal.
    at: float = 0  # when its restore began
    lacks: Sequence[str] = ()  # what its database's restore has reported as missing or unknown


@dataclass(frozen=True, slots=True, kw_only=True)
class BegunRestore:
    """The restore of a machine that has begun here."""

    url: str
    stacks: Mapping[str, Progressed] = field(default_factory=dict)


BEGUN = Record(
    "restore.json", BegunRestore, about="Where each stack of a restored machine goes, and whether it is back."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StackRestore:
    """One stack of the plan."""

    member: Member
    progress: Progressed  # Its folder is that of the stack's command.
    after: tuple[str, ...] = ()  # the stacks that bring back a part of its mounts
    shared: tuple[str, ...] = ()  # that part
    obstacle: str = ""

    def line(self) -> str:
        member, folder = self.member, self.progress.folder
        if self.obstacle:
            return one_line(f"{member.name}: not restored: {self.obstacle}")
        if self.progress.is_restored:
            return one_line(f"{member.name}: is back already{f', in {folder}' if member.folder else ''}")
        what = "files, images and dumps" if member.step is Step.FILES else "PostgreSQL, files and images"
        place = f" into {folder}" if member.folder or member.root else ""
        moved = (
            f", because {former_folder(member)} has other files" if place and folder != former_folder(member) else ""
        )
        return one_line(f"{member.name}: restore its {what}{place}{moved}")


def make(stored: Machine, only: Sequence[str], engine: Engine, begun: BegunRestore, start: Path) -> list[StackRestore]:
    """Return the plan of the stacks at the loss, or of the named ones. `start` is the working folder."""
    if unknown := [name for name in only if name not in stored.members]:
        raise Refused(f"--only: the machine had no stack {unknown[0]}", hint=f"it had: {', '.join(stored.members)}")
    chosen = [member for member in stored.members.values() if (member.name in only if only else not member.gone_at)]
    # A stack with a database cannot leave out a mount, and it takes longest. Of the others, a writer comes first.
    chosen.sort(key=lambda member: (member.step is Step.FILES, -sum(member.mounts.values()), member.name))
    here = {*engine.stacks, *(project.spec.name for project in engine.projects)}
    plans = list[StackRestore]()
    for member in chosen:
        is_here = not here.isdisjoint((member.project, member.cluster))
        progress = begun.stacks.get(member.name)
        if progress and (is_here or not progress.is_restored):  # Else the owner has deleted that rehearsal.
            plan = StackRestore(member=member, progress=progress)
        else:
            plan = _new(member, is_here=is_here, earlier=plans, start=start)
        plans.append(_after(plan, [earlier for earlier in plans if not earlier.obstacle]))
    return plans


def remarks(stored: Machine) -> Iterator[str]:
    """Yield the stacks of the lost machine that a restore of all of it leaves out."""
    present = {member.project for member in stored.members.values() if not member.gone_at}
    for member in stored.members.values():
        if member.gone_at and member.project not in present:
            yield f"{member.name} had no backups since {moment(member.gone_at)}; to get its last: --only {member.name}"
    if stored.skipped:
        yield f"you had skipped {', '.join(project.removeprefix('/') for project in stored.skipped)}"


def former_folder(member: Member) -> str:
    """Return the folder in which a stack's restore gives it its former paths; "" if it needs none."""
    if member.step is Step.FILES or member.folder:
        return member.folder
    return member.root if member.step is Step.CLUSTER else str(Path(member.root).parent)


def _new(member: Member, *, is_here: bool, earlier: Sequence[StackRestore], start: Path) -> StackRestore:
    folder = former_folder(member)
    if not member.store:
        return StackRestore(member=member, progress=Progressed(folder=folder), obstacle="it had no offsite store")
    if is_here:
        return StackRestore(member=member, progress=Progressed(folder=folder), obstacle="this machine has it already")
    for other in (plan for plan in earlier if plan.member.project == member.project):  # It is a second database.
        return StackRestore(
            member=member, progress=Progressed(folder=other.progress.folder), after=(other.member.name,)
        )
    own = folder if member.folder or member.step is Step.CLUSTER else member.root
    if not own or _is_free(own):
        return StackRestore(member=member, progress=Progressed(folder=folder))
    # With the same last name, Compose gives the project its former name.
    moved = str(start / Path(folder).name) if member.folder else str(start / member.name)
    if _is_free(moved) and all(moved != plan.progress.folder for plan in earlier):
        return StackRestore(member=member, progress=Progressed(folder=moved))
    obstacle = f"{own} has other files; move them away, or run this command in an empty folder"
    return StackRestore(member=member, progress=Progressed(folder=folder), obstacle=obstacle)


def _is_free(folder: str) -> bool:
    """Return whether a folder has no file. Docker leaves empty folders for missing mounts."""
    if not os.path.lexists(folder):
        return True
    return Path(folder).is_dir() and not any(files for _, _, files in os.walk(folder))


def _after(plan: StackRestore, earlier: Sequence[StackRestore]) -> StackRestore:
    """Return the plan behind the stacks that bring back one of its mounts, or the folder around its own."""
    member, after, shared = plan.member, [*plan.after], []
    for other in earlier:
        theirs = [*other.member.mounts, *filter(None, [other.member.folder])]
        is_inner = other.member.folder and is_below(member.folder, other.member.folder)
        # An outer stack has left the inner one's folder out, and a mount of all of /srv or of / proves nothing.
        outside = (mount for mount in member.mounts if not (member.folder and is_in(mount, member.folder)))
        common = [
            mount for mount in outside if mount in theirs or (other.member.folder and is_in(mount, other.member.folder))
        ]
        if common or is_inner:
            after.append(other.member.name)
        shared += [mount for mount in common if other.member.mounts.get(mount, True)]
    return StackRestore(
        member=member, progress=plan.progress, after=tuple(after), shared=tuple(shared), obstacle=plan.obstacle
    )
