"""Chooses the stacks that `haop restore machine` brings back, their folders, and their order. Changes nothing."""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from pathlib import Path

from haop.application.nesting import is_below, is_in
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
    shared: tuple[str, ...] = ()  # its places that other stacks use, too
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
    # A stack with a database takes longest, and its restore refuses a mount that another stack uses already.
    # Of the others the largest begins first, so that it does not run alone at the end.
    chosen.sort(key=lambda member: (member.step is Step.FILES, -member.bytes, member.name))
    here = {*engine.stacks, *(project.spec.name for project in engine.projects)}
    plans = list[StackRestore]()
    for member in chosen:
        is_here = not here.isdisjoint((member.project, member.cluster))
        progress = begun.stacks.get(member.name)
        if progress and (is_here or not progress.is_restored):  # Else the owner has deleted that rehearsal.
            plans.append(StackRestore(member=member, progress=progress))
        else:
            plans.append(_new(member, is_here=is_here, earlier=plans, start=start))
    return [_among(plan, chosen) for plan in plans]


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


def _among(plan: StackRestore, chosen: Sequence[Member]) -> StackRestore:
    """Return the plan behind the stacks that bring back one of its mounts, or a folder around one."""
    member, after, shared = plan.member, {*plan.after}, set[str]()
    for other in (other for other in chosen if other.project != member.project):
        has_own = member.places if chosen.index(member) < chosen.index(other) else ()
        for mount, place in product((*member.mounts, member.folder), other.places):
            if is_below(mount, place) or (mount == place and mount not in has_own):
                after.add(other.name)
        for mount, place in product(filter(None, (*other.mounts, other.folder)), member.places):
            if is_in(mount, place) or any(is_in(place, theirs) for theirs in other.places):
                shared.add(place)
    return replace(plan, after=tuple(sorted(after)), shared=tuple(sorted(shared)))
