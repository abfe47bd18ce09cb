"""Keeps the machine's members true to what is on its engine, and gives new ones their names. Pure."""

import re
import unicodedata
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from itertools import count
from typing import Any

from haop.application.nesting import is_below, is_in
from haop.backup.files.manifest import Manifest
from haop.backup.store.access import STORE
from haop.machine.discovery import Engine, FoundProject
from haop.machine.records import INDEX_FOLDER, Machine, Member, Step


def followed(machine: Machine, engine: Engine, now: float, absent: Collection[str] = ()) -> Machine:
    """Return the machine with its members as they are now. `absent` are those that have long had no container."""
    with_projects = _with_projects(machine, engine, now)
    covered = {member.project for member in with_projects.values()}
    for member in {**machine.members, **with_projects}.values():
        stack = engine.stacks.get(member.project)
        if member.step is Step.FILES:
            has_ended = member.project in covered  # A project has taken the place of its snapshots.
        else:  # A project that cannot be read at the moment has not ended.
            has_ended = member.name not in with_projects and member.id not in engine.cluster_ids
        if member.is_awaited:
            continue
        if has_ended or member.project in machine.skipped or (member.name in absent and not stack):
            changes: dict[str, Any] = {"gone_at": member.gone_at or now}
        elif stack:
            changes = {"gone_at": 0, "networks": engine.networks_of(stack), "mounts": stack.mounts}
        else:
            changes = {"gone_at": 0} if member.step is Step.CLUSTER else {}
        if manifest := engine.manifests.get(member.id):
            changes["folder"] = str(manifest.project["folder"]) if manifest.has_compose_files else ""
            changes["places"] = sorted(mount.location for mount in manifest.mounts)
        machine = machine.with_members(replace(member, **changes))
    folders = [member.folder for member in machine.members.values() if not member.gone_at]
    for member in (member for member in machine.active if member.id in engine.manifests):
        machine = machine.with_members(replace(member, inner=inner_folders(engine.manifests[member.id], folders)))
    waiting = [*unprotected(machine, engine)]
    obstacles = {project: why for project, why in machine.obstacles.items() if project in waiting}
    return replace(machine, unprotected=waiting, obstacles=obstacles)


def unprotected(machine: Machine, engine: Engine) -> Iterator[str]:
    """Yield the project of each stack that is no member, although it should be one."""
    settled = {*machine.skipped, *(member.project for member in machine.members.values() if not member.gone_at)}
    settled |= {project.project for project in engine.projects if project.why_left_out}
    of_clusters = (project.project for project in engine.projects if project.step is Step.CLUSTER)
    if machine.is_whole:
        yield from (name for name in (*engine.stacks, *of_clusters, *engine.swarm_services) if name not in settled)


def inner_folders(manifest: Manifest, folders: Collection[str]) -> list[str]:
    """Return those of the stacks' folders that lie within a snapshot's mounts, as entries of `exclude`.

    Such a stack has backups of its own, and a second copy of its folder would be in the way of its restore.
    """
    own = manifest.project["folder"]
    pairs = ((mount, folder) for mount in manifest.mounts for folder in folders if folder and not is_in(own, folder))
    return sorted(
        {mount.name + path.removeprefix(mount.location) for mount, path in pairs if is_below(path, mount.location)}
    )


def of_project(project: FoundProject, taken: Collection[str]) -> Member:
    """Return a new member for a project of haop."""
    return _with_project(Member(name=unused_name(project.project, taken), step=project.step, project=""), project)


def unused_name(project: str, taken: Collection[str]) -> str:
    """Return a name for a stack that fits a prefix of the store, a folder and a container.

    >>> unused_name("/My_wiki.2", ()), unused_name("shop", {"shop"})
    ('My_wiki.2', 'shop-2')
    """
    name = re.sub(r"[^A-Za-z0-9._-]", "", unicodedata.normalize("NFKD", project))[:60].lstrip("._-") or "stack"
    names = (name if number == 1 else f"{name}-{number}" for number in count(1))
    return next(candidate for candidate in names if candidate not in {*taken, INDEX_FOLDER})


def store_for(machine: Machine, name: str) -> dict[str, str]:
    """Return the variables of a stack's prefix in the machine's store; none without a store."""
    return {**machine.store, STORE: f"{root_of(machine.store)}/{name}"} if machine.store else {}


def root_of(variables: Mapping[str, str]) -> str:
    """Return the URL below which a machine's store has the prefixes; "" without a store."""
    return variables.get(STORE, "").removesuffix(f"/{INDEX_FOLDER}")


def is_in_store(stack: Mapping[str, str], machine: Mapping[str, str]) -> bool:
    """Return whether the store of a stack is a prefix of a machine's store."""
    return bool(machine) and stack.get(STORE, "").rpartition("/")[0] == root_of(machine)


def _with_projects(machine: Machine, engine: Engine, now: float) -> dict[str, Member]:
    """Return the members that have a project. A new project that needs no upload joins at once."""
    members, unclaimed = dict[str, Member](), [project for project in engine.projects if not project.why_left_out]
    for member in sorted(machine.members.values(), key=lambda member: bool(member.gone_at)):
        if member.step is not Step.FILES and (project := _project_of(member, unclaimed)):
            unclaimed.remove(project)
            members[member.name] = _with_project(member, project)
    replaced = {member.project for member in machine.active}
    for project in unclaimed:
        is_wanted = (machine.is_whole and project.project not in machine.skipped) and (
            project.store or not machine.store
        )
        if is_wanted or project.project in replaced:
            new = of_project(project, {*machine.members, *members})
            members[new.name] = replace(new, joined_at=now)
    return members


def _project_of(member: Member, projects: Collection[FoundProject]) -> FoundProject | None:
    """Return a member's project, which an adoption may have replaced, and whose stack may have been renamed."""
    same_name = (project for project in projects if project.spec.name == member.cluster)
    same_stack = (project for project in projects if project.project == member.project and not member.gone_at)
    return next(same_name, None) or next(same_stack, None)


def _with_project(member: Member, project: FoundProject) -> Member:
    is_known = project.step is not Step.ADOPTED or project.project != project.spec.name  # Else its service is down.
    return replace(
        member,
        step=project.step,
        project=project.project if is_known else member.project or project.project,
        store=project.store,
        id=project.id,
        cluster=project.spec.name,
        root=project.root or member.root,
        owner=member.owner or project.owner,
        is_awaited=False,
    )
