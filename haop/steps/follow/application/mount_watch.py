"""The guard's job for new mounts: a source adds them to the file sync and reports them, and then its follower does."""

import logging
import threading
import time
from dataclasses import replace

from haop.application import data_mounts
from haop.application.declared import ComposeLocation
from haop.application.mount_names import is_anonymous
from haop.application.override_record import override_of
from haop.backup.files import deployed
from haop.clients.docker import file_workers, other_project
from haop.clients.docker.containers import ADOPTED_SERVICE_OF, IDENTITY, Containers
from haop.core.cluster import Cluster
from haop.core.project import Project, locks
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Stage
from haop.errors import HaopError
from haop.guard.config import image
from haop.model.config.sidecar import LINK
from haop.steps.file_sync import mount_job, synced_mounts
from haop.steps.file_sync.new_mounts import Request
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.follow.application import coverage, running_services
from haop.steps.peer.settings import link_of
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_LOG = logging.getLogger("haop.guard")
_PAUSE_SECONDS, _RETRY_SECONDS = 10.0, 120.0


def supervise(cluster: Cluster, until: threading.Event) -> None:
    """Add each new mount of the application to this machine's record, until the event is set."""
    project, docker = cluster.project, cluster.runtime.containers(LINK)
    examined: object = None  # A mount that cannot be added must not cost a container in each round.
    pause = _PAUSE_SECONDS
    while not until.wait(scaled(pause)):
        pause = _RETRY_SECONDS
        with tolerated("the application's new mounts were not examined", HaopError, OSError):
            stage = pairing.stage_of(project.records)
            if (request := _known_facts(project)) and stage is Stage.SOURCE:
                examined = _watch_containers(project, docker, request, examined)
            elif request and stage is Stage.FOLLOWER:
                examined = _watch_offers(project, docker, request, examined)
            pause = _PAUSE_SECONDS


def _known_facts(project: Project) -> Request | None:
    """Return what both roles need for a decision; None if no files are synced, or a command may be choosing mounts."""
    record, link = synced_mounts.read_if_enabled(project), link_of(project.spec)
    if not (record and record.limits and link and (override := override_of(project))) or locks.command_record(project):
        return None
    return Request(record=record, project=override.project, exclude=(*link.exclude, *coverage.peer_exclude(project)))


def _watch_containers(project: Project, docker: Containers, request: Request, examined: object) -> object:
    """Examine the mounts of the running containers if they have changed, and return what was examined."""
    running = [
        container
        for container in data_mounts.containers_of(docker, ComposeLocation.of(request.project))
        if other_project.runs(container) and ADOPTED_SERVICE_OF not in container["Labels"]
    ]
    listed = (mount for container in running for mount in container["Mounts"] if mount["Type"] in {"bind", "volume"})
    origins = {mount.get("Name") or mount["Source"] for mount in listed}
    # A path within a synced folder stays among them, because it may be a link that leads out of that folder.
    origins -= {*request.record.added, *(mount.location for mount in request.record.places)}
    origins = {origin for origin in origins if not is_anonymous(origin)}
    if origins and (request, origins) != examined:
        observed = deployed.observe(docker, running, ())
        # A cluster that is younger than the record's limits has volumes that they do not name.
        of_haop = (name for name, volume in observed.volumes.items() if IDENTITY in (volume.get("Labels") or {}))
        _add(project, docker, replace(request, observed=observed, exclude=(*request.exclude, *of_haop)))
    return request, origins


def _watch_offers(project: Project, docker: Containers, request: Request, examined: object) -> object:
    """Examine the mounts that the source has added, and return what was examined.

    One that this machine has refused is examined again after a while: the operator may have emptied its place.
    """
    offered = coverage.missing_offers(running_services.read_source(project.records), request.record, request.exclude)
    request = replace(request, offered=offered)
    state = request, time.monotonic() // scaled(_RETRY_SECONDS)
    if offered and state != examined:
        site = ComposeLocation.of(request.project)
        volumes = (location for offer in offered if not (location := site.locate(offer.source)).startswith("/"))
        folders = {name: folder for name in volumes if (folder := file_workers.volume_folder(docker, name))}
        _add(project, docker, replace(request, volume_folders=folders))
    return state


def _add(project: Project, docker: Containers, request: Request) -> None:
    before, decision = request.record, mount_job.run(docker, request)
    if decision.record == before or locks.command_record(project):
        return
    for parent in decision.private_parents:
        file_workers.create_private_folder(docker, image()["image"], parent, before.user, before.group)
    SYNCED_MOUNTS.update(project, lambda present: decision.record if present == before else present)
    names = (mount.name for mount in decision.record.places if mount not in before.places)
    _LOG.info("the copy of the application's files now includes %s", ", ".join(names))
