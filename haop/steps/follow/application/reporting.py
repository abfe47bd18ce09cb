"""The guard's report of the application: a source says what runs, and a follower which of those images it lacks."""

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from haop.application import data_mounts, images, stopping
from haop.application.declared import PROJECT, ComposeLocation
from haop.application.mount_names import is_anonymous
from haop.application.override import Override
from haop.application.override_record import override_of
from haop.application.synced_mounts import SyncedMounts
from haop.clients.docker import other_project, streams
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.daemon import Docker
from haop.core.project import Project
from haop.core.state.record import converted
from haop.core.state.records.pairing import Pairing, Stage
from haop.errors import HaopError
from haop.model.application_report import AddedMount, RunningService, ServicesReport
from haop.steps.file_sync import synced_mounts
from haop.steps.follow.application import running_services
from haop.steps.follow.application.service_images import ServiceImages, services_of
from haop.steps.peer import channel
from haop.steps.peer.settings import link_of

_ANSWER_SECONDS = 20.0
_LOOK_SECONDS = 30  # between two looks into an anonymous volume
_LOOKS: dict[str, tuple[float, bool]] = {}  # by volume: the time of the last look, and whether it had a file


def update_report(project: Project, paired: Pairing, docker: Docker) -> ServicesReport | None:
    """Update and return the stored report of the application's images; None without an application.

    A source reports its services and their images, a follower the services whose image it lacks.
    """
    if not (override := override_of(project)):
        return None
    before = running_services.read_own(project.records, paired.term) or ServicesReport(term=paired.term)
    report = before
    if paired.stage is Stage.SOURCE and not stopping.stopped_services(project):  # a hand-over needs what ran
        report = replace(
            before, services=observe(docker, override, synced_mounts.read_if_enabled(project), before.services or ())
        )
    elif paired.stage is Stage.FOLLOWER:
        report = replace(before, stale=services_of(ServiceImages(project, docker).at_risk()))
    if report != before:
        report = replace(report, at=max(time.time(), before.at + 0.001))  # the clock may be set back
        running_services.write_own(project.records, report)
    return report


def fetch_source_report(project: Project) -> None:
    """Fetch and store the source's current report of its services, for a command on the follower.

    A deployment may be only a second old.
    """
    if (link := link_of(project.spec)) and override_of(project):
        with suppress(HaopError, OSError, ValueError):  # the last report holds; a silent source has its finding
            answer = channel.ask(project.records, link.peer, {"ask": "services"}, _ANSWER_SECONDS)
            running_services.store_source(project.records, converted(answer, ServicesReport))


def observe(
    docker: Docker, override: Override, synced: SyncedMounts | None, earlier: Sequence[RunningService]
) -> tuple[RunningService, ...]:
    """Return the application's services with their images.

    A service without a container stays known: the machine may be lost during a deployment.
    """
    site, known = ComposeLocation.of(override.project), {each.name: each for each in earlier}
    containers = {}
    for container in sorted(
        data_mounts.containers_of(docker, site),
        key=lambda each: (other_project.runs(each), each["Created"], each["Id"]),
    ):
        if (
            ADOPTED_SERVICE_OF not in container["Labels"]
            and (name := container["Labels"][data_mounts.SERVICE]) != override.service
        ):
            containers[name] = container
    names = {**(synced.images if synced else {}), **{each.name: each.image.name for each in earlier}}
    found = [_idle_service(docker, site, service, name) for service, name in names.items() if service not in containers]
    for name, container in sorted(containers.items(), key=lambda pair: (pair[1]["Created"], pair[0])):
        if service := _service_of_container(docker, site, container, known.get(name)):
            uncopied = dict(_unsynced_mounts(docker, container, synced)) if synced and service.has_run else {}
            added = dict(_added_mounts(container, synced)) if synced and service.has_run else {}
            found.append(replace(service, uncopied=uncopied, added=added))
    return tuple(sorted(filter(None, found), key=lambda each: each.has_run))


def _service_of_container(
    docker: Docker, site: ComposeLocation, container: Mapping[str, Any], known: RunningService | None
) -> RunningService | None:
    service = container["Labels"][data_mounts.SERVICE]
    name = other_project.image_name(docker.client, container)
    name = re.sub(rf"^{re.escape(site.project)}(?=[-_]{re.escape(service)}$)", PROJECT, name)
    has_run = known and known.has_run and (known.image.id, known.image.name) == (container["ImageID"], name)
    if not other_project.runs(container):  # the next start, or `docker compose run`, takes the image of that name
        idle = _idle_service(docker, site, service, name)
        return known if has_run and (not idle or idle.image.id == container["ImageID"]) else idle
    if known and has_run and known.image.published:  # else a push may yet give it a digest
        return known
    if image := images.first_local_image(docker, container["ImageID"]):
        return RunningService(name=service, image=replace(image, name=name))
    # With the containerd store, a build drops the image of a container that still runs.
    return known if has_run else _idle_service(docker, site, service, name)


def _idle_service(docker: Docker, site: ComposeLocation, service: str, name: str) -> RunningService | None:
    image = images.first_local_image(docker, site.named(name))
    return RunningService(name=service, image=replace(image, name=name), has_run=False) if image else None


def _added_mounts(container: Mapping[str, Any], synced: SyncedMounts) -> Iterator[tuple[str, AddedMount]]:
    for mount in container["Mounts"]:
        if added := synced.added.get(mount.get("Name") or mount["Source"]):
            yield mount["Destination"], added


def _unsynced_mounts(docker: Docker, container: Mapping[str, Any], synced: SyncedMounts) -> Iterator[tuple[str, str]]:
    for mount in container["Mounts"]:
        location = mount.get("Name") or mount["Source"]
        is_synced = synced.includes(location) or location in synced.added
        if mount["Type"] not in {"bind", "volume"} or not mount["RW"] or is_synced:
            continue
        if not is_anonymous(location):
            yield mount["Destination"], location
        elif _has_files(docker, container["Id"], mount):
            yield mount["Destination"], ""  # Many images declare a volume that stays empty.


def _has_files(docker: Docker, container: str, mount: Mapping[str, Any]) -> bool:
    """Return whether a container's volume may have a file. Docker is asked only once in a while."""
    look = _LOOKS.get(mount["Name"])
    if not look or time.monotonic() - look[0] > _LOOK_SECONDS:
        is_empty = streams.has_only_folders(docker.client, container, mount["Destination"])
        look = _LOOKS[mount["Name"]] = time.monotonic(), not is_empty
    return look[1]
