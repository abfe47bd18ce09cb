"""The follower decides which of the source's mounts it copies, and where. Changes nothing."""

import os
import shutil
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from haop.application import disk_space, override_file, path_origins, without_override
from haop.application.data_mounts import DataMount
from haop.application.declared import ComposeLocation, DeclaredMount
from haop.application.mount_limits import MountLimits
from haop.application.mount_names import COMPOSE_FOLDER, is_excluded, unused_entries
from haop.application.omissions import Omission
from haop.application.override import Override
from haop.application.sizes import Size, nearest_visible
from haop.application.synced_mounts import SyncedMounts
from haop.errors import CommandFailed, HaopError, Refused
from haop.model.text import abridged_list, size
from haop.steps.file_sync import private_parents, recording
from haop.steps.file_sync.survey import Survey
from haop.steps.file_sync.synced_mounts import KEPT_DAYS

_EXCLUDED = "excluded"


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncPlan:
    """The mounts that the follower will sync, their sizes, and the mounts that it leaves out."""

    survey: Survey
    record: SyncedMounts
    exclude: tuple[str, ...]  # of both machines
    omitted: Mapping[str, str]  # by name, with the reason
    earlier: SyncedMounts | None
    sizes: Mapping[str, Size]
    present: Mapping[str, Size] = field(default_factory=dict)  # what this machine has in these mounts

    @property
    def chosen(self) -> dict[str, bool]:
        """The synced mounts by name, each with whether files of the source's operator go to this machine's operator."""
        return {each.name: each.maps_operator for each in self.record.places}

    def brings(self, location: str) -> bool:
        """Return whether the file sync covers this path or volume of the follower."""
        if not location.startswith("/"):
            return self.record.includes(location)
        path = os.path.realpath(location)
        if is_excluded(path_origins.relative(path, self.record.folder), self.exclude):
            return False
        return self.record.includes(path)


def plan_sync(
    survey: Survey,
    override: Override,
    limits: MountLimits,
    measure: Callable[[Sequence[str]], Mapping[str, Size]],
    *,
    exclude: tuple[str, ...],
    earlier: SyncedMounts | None,
    shares_engine: bool,
) -> SyncPlan:
    """Choose the mounts to sync, and their locations on this machine.

    Args:
        survey: of the source.
        override: of this machine; its files may be missing.
        limits: of this machine.
        measure: asks the source for the sizes of these mounts.
        exclude: that of both machines.
        earlier: this machine's record, if it has one.
        shares_engine: whether the source runs on this machine's Docker.
    """
    site, own = ComposeLocation.of(override.project), _local_sources(override)
    taken = {each.location: "the same folder on both machines" for each in survey.places if shares_engine}
    found, omitted, declined = [], dict(survey.omitted), {}
    for each in survey.places:
        name, location = each.mount.name, _location(each, own, site, limits)
        found.append(
            recording.synced_mount(each.mount, location, site, maps_operator=_maps_operator(each, survey, earlier))
        )
        if is_excluded(name, exclude):
            omitted[name] = _EXCLUDED
        elif why := limits.why_not(location):
            declined[name] = f"here, {location} is {why}"
        elif location in taken:
            declined[name] = taken[location]
        else:
            taken[location] = f"here the same as {name}"
    names = [each.name for each in found if each.name not in omitted | declined]
    sizes = measure(names)
    files = [name for name in names if not sizes[name].is_folder]
    omitted |= declined | dict.fromkeys(files, "no folder")
    lasting = [
        name for name, why in omitted.items() if why not in {_EXCLUDED, Omission.ONLY_DATABASE, Omission.UNDECLARED}
    ]
    record = recording.new_record([each for each in found if each.name not in files], names, limits, lasting, survey)
    return SyncPlan(survey=survey, record=record, exclude=exclude, omitted=omitted, earlier=earlier, sizes=sizes)


def require_disk(plan: SyncPlan, docker_root: str, clone: Mapping[str, int]) -> None:
    """Raise `Refused` unless each disk has room for its mounts, and for the bytes that the clone needs at a path."""
    needs = [*clone.items()]
    for each in plan.record.places:
        missing = plan.sizes[each.name].on_disk - plan.present.get(each.name, Size()).on_disk
        if missing > 0:
            needs.append((docker_root if each.is_volume else each.location, missing))
    by_disk: dict[int, list[tuple[str, int]]] = defaultdict(list)
    for path, count in needs:
        by_disk[Path(nearest_visible(path)).stat().st_dev].append((path, count))
    for disk_needs in by_disk.values():
        path = disk_needs[-1][0]
        total, _, free = shutil.disk_usage(nearest_visible(path))
        if free < (needed := sum(count for _, count in disk_needs) + disk_space.reserved_bytes(total)):
            message = (
                f"with the application's files, the disk of {path} needs {size(needed)}, and has {size(free)} free"
            )
            largest = max(plan.sizes, key=lambda name: plan.sizes[name].bytes, default="NAME")
            raise Refused(message, hint=f"make room on that disk, or leave something out, as with --exclude {largest}")


def describe(plan: SyncPlan) -> Iterator[str]:
    """Yield the lines of the plan that the operator confirms."""
    known = {(each.name, each.location) for each in plan.earlier.places} if plan.earlier else set()
    yield "keep a copy of the application's files; --exclude NAME leaves out a mount, or a path in one"
    for each in plan.record.places:
        name = f"{each.name} (the Compose folder)" if each.name == COMPOSE_FOLDER else each.name
        where = f"the volume {each.location}" if each.is_volume else each.location
        line = f"copy {name}, {size(plan.sizes[each.name].bytes)}, to {where}"
        if (each.name, each.location) not in known:
            if plan.earlier:
                line = f"new: {line}"
            if plan.present.get(each.name, Size()).files:
                line += ", which has files already"
        yield line
    for name in sorted({name for name, _ in known} - {*plan.chosen, *plan.omitted}):
        yield f"no longer copied: {name}; its files stay"
    for name, why in plan.omitted.items():
        yield f"not copied: {name} ({why})"
    unused = unused_entries(plan.exclude, [*plan.chosen, *plan.omitted])
    for entry in plan.exclude:
        if entry in unused:
            yield f"exclude has {entry}, which names no mount"
        elif entry not in plan.omitted:
            yield f"not copied: {entry} ({_EXCLUDED})"
    yield "never copied: PostgreSQL's data, haop's folder and backups, sockets, system paths, a home's hidden files"
    yield f"replaced and deleted files are kept here for {KEPT_DAYS} days, with a few versions of a file for each day"
    if databases := [f"{name}/{path}" for name in plan.chosen for path in plan.sizes[name].sqlite_files]:
        yield f"SQLite files, each copied together with its journals: {abridged_list(databases, len(databases))}"
    yield "files are copied while in use, so those of another database, such as Redis, may be inconsistent"
    for mount in private_parents.exposed_mounts(plan.survey, plan.record):
        yield f"unlike on the source, all users can reach {mount.location}; to prevent that, close a folder above it"
    if plan.survey.images:
        yield f"get the images of {', '.join(each.service for each in plan.survey.images)}"


def verify_mounts(plan: SyncPlan, override: Override, limits: MountLimits) -> None:
    """Raise `HaopError` unless Compose, reading the synced files, would mount the synced locations."""
    site = ComposeLocation.of(override.project)
    try:
        stack = without_override.declarations(override)
    except CommandFailed as error:
        hint = "provide the file or variable that it needs; then: haop follow"
        raise HaopError(f"Compose cannot read the copy in {site.folder}: {error.message}", hint=hint) from error
    if (name := site.named(stack.project)) != site.project:
        hint = f"set COMPOSE_PROJECT_NAME={site.project} in its .env, and not in this shell; then: haop follow"
        raise HaopError(f"Compose names the copy {name}, but haop has set it up as {site.project}", hint=hint)
    own = {_key(each): each.source for each in stack.mounts}
    planned = {each.name: each.location for each in plan.record.places}
    for mount in (each.mount for each in plan.survey.places):
        if mount.name in planned and (source := own.get(_key(mount))):
            location = site.real(source)
            if limits.bound.get(location, location) != planned[mount.name]:
                message = (
                    f"{mount.name} was copied to {planned[mount.name]}, but {mount.service} would mount {location}"
                )
                raise HaopError(message, hint="copy it there: haop follow")


def _local_sources(override: Override) -> dict[tuple[str, str], str]:
    """Return the source of each mount in this machine's Compose files, by service and target.

    Files that are here already decide: the user may have changed a path in them.
    """
    if any(map(os.path.exists, override_file.compose_files(override))):
        with suppress(CommandFailed):  # the file sync completes them
            own = without_override.declarations(override)
            return {_key(each): each.source for each in own.mounts if each.source}
    return {}


def _key(mount: DeclaredMount) -> tuple[str, str]:
    return mount.service, mount.target


def _location(found: DataMount, own: Mapping[tuple[str, str], str], site: ComposeLocation, limits: MountLimits) -> str:
    source = own.get(_key(found.mount), found.mount.source)
    if source == found.mount.source and source.startswith("./") and not os.path.lexists(site.locate(source)):
        source = found.leads_to
    location = site.real(source)
    return limits.bound.get(location, location)


def _maps_operator(found: DataMount, survey: Survey, earlier: SyncedMounts | None) -> bool:
    """Return whether a mount's files of the source's operator shall belong to this machine's operator.

    A service has the same user on both machines, and must keep its files. The roles may be exchanged later.
    """
    if found.mount.name == COMPOSE_FOLDER:  # haop and Compose must be able to use it
        return True
    for each in earlier.places if earlier else ():
        if each.name == found.mount.name and not each.maps_operator:  # the service may be stopped at present
            return False
    users = {user for service in found.services for user in survey.users.get(service, ())}
    return users.isdisjoint({survey.operator, os.geteuid()})
