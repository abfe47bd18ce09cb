"""Decides which new mounts join the file sync without a command. Each machine decides for its own paths.

Symbolic links decide what a path is, and the guard sees none of the machine's folders. So `mount_watch` runs this
program in a container that has the machine's root. It reads only names, links and the Compose files.
"""

import json
import os
import sys
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from haop.application import data_mounts
from haop.application.compose_project import ComposeProject
from haop.application.data_mounts import DataMount
from haop.application.declared import ComposeLocation, DeclaredMount, DeclaredProject
from haop.application.mount_limits import MountLimits
from haop.application.mount_names import is_excluded
from haop.application.nesting import is_in
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.backup.files import deployed
from haop.backup.files.deployed import Observed
from haop.backup.files.layout import Layout
from haop.backup.files.worker import machine_root
from haop.core.state.record import converted
from haop.model.application_report import AddedMount
from haop.steps.file_sync import recording


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What a machine knows: a source has `observed` its containers, and a follower was `offered` mounts."""

    record: SyncedMounts
    project: ComposeProject
    exclude: tuple[str, ...]
    observed: Observed | None = None
    offered: tuple[AddedMount, ...] = ()
    volume_folders: Mapping[str, str] = field(default_factory=dict)  # of the follower's existing volumes


@dataclass(frozen=True, slots=True)
class Decision:
    """The record with the new mounts, and the folders that must first be created for the operator alone."""

    record: SyncedMounts
    private_parents: tuple[str, ...] = ()


def decide_on_source(request: Request, observed: Observed) -> Decision:
    """Add the folders and volumes of the running containers that `haop follow` would have offered."""
    record, limits = request.record, converted(request.record.limits, MountLimits)
    empty = Layout(
        project=request.project,
        declared=DeclaredProject(project=request.project.name, mounts=(), services={}),
        limits=limits,
        users={},
        user=record.user,
        group=record.group,
        home=record.home,
        own_folder="",
    )
    layout = deployed.follow(empty, observed)
    if layout.limits.folder != record.folder:  # The names are relative to another folder, until `haop up` has run.
        return Decision(record)
    candidates, _ = data_mounts.classify_mounts(layout.declared, layout.site, limits, ())
    for candidate in candidates:
        name, location = candidate.mount.name, candidate.location
        if not _is_wanted(name, location, record, request.exclude):
            continue
        offer = AddedMount(
            name=name,
            source=candidate.leads_to,
            is_external=candidate.mount.is_external,
            is_private=candidate.is_private,
        )
        mount = recording.synced_mount(candidate.mount, location, layout.site, maps_operator=False)
        added = dict.fromkeys(_origins(candidate, layout, observed), offer)
        record = replace(_with_mount(record, mount, limits), added={**record.added, **added})
    return Decision(record)


def decide_on_follower(request: Request) -> Decision:
    """Add the offered mounts whose place on this machine is open and empty.

    Files that are there already may belong to something else, so only the operator may agree to that place.
    """
    record, limits = request.record, converted(request.record.limits, MountLimits)
    site, private_parents = ComposeLocation.of(request.project), []
    for offer in request.offered:
        location = site.real(offer.source)
        location = limits.bound.get(location, location)
        folder = location if location.startswith("/") else request.volume_folders.get(location)
        if not _is_wanted(offer.name, location, record, request.exclude) or limits.why_not(location):
            continue
        if folder and os.path.lexists(folder) and (not Path(folder).is_dir() or any(Path(folder).iterdir())):
            continue
        if offer.is_private and location.startswith("/") and not data_mounts.is_private(location):
            if os.path.lexists(parent := Path(location).parent):  # Other users could reach the files.
                continue
            private_parents.append(str(parent))
        is_volume = not location.startswith("/")
        declared = DeclaredMount(
            service="", target="", source=offer.source, key=offer.name, is_external=is_volume and offer.is_external
        )
        record = _with_mount(record, recording.synced_mount(declared, location, site, maps_operator=False), limits)
    return Decision(record, tuple(private_parents))


def _is_wanted(name: str, location: str, record: SyncedMounts, exclude: tuple[str, ...]) -> bool:
    """Return whether a mount is new, and neither the user nor a plan has left it out."""
    is_left_out = name in record.declined or any(is_in(location, private) for private in record.private)
    return not (record.has(name, location) or is_left_out or is_excluded(name, exclude))


def _with_mount(record: SyncedMounts, mount: SyncedMount, limits: MountLimits) -> SyncedMounts:
    private = {*record.private, *limits.private([mount.location])}
    return replace(record, places=(*record.places, mount), private=tuple(sorted(private)))


def _origins(candidate: DataMount, layout: Layout, observed: Observed) -> Iterator[str]:
    """Yield the volumes and paths under which Docker lists a mount."""
    targets = {(mount.service, mount.target) for mount in layout.declared.mounts if mount.name == candidate.mount.name}
    for container in observed.containers:
        for mount in container.listed["Mounts"]:
            if (container.service, mount["Destination"]) in targets:
                yield mount.get("Name") or mount["Source"]


def main() -> None:
    """Read the request in the file that the argument names, and print the decision."""
    request = converted(json.loads(Path(sys.argv[1]).read_bytes()), Request)
    machine_root.enter(request.record.home)
    decision = decide_on_source(request, request.observed) if request.observed else decide_on_follower(request)
    sys.stdout.write(json.dumps(asdict(decision)))


if __name__ == "__main__":
    main()
