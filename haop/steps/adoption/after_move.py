"""Keeps an adopted service on the right cluster after `haop move`, through `haop up`, a rename and `haop join`.

Over hosts the service has the same script, and finds the primary through etcd.
"""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.application import (
    compose_project,
    database_service,
    override_file,
    override_record,
    override_refresh,
    relocation,
    start_command,
)
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.application.records import HOSTS_OVERRIDE
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, Project, adopted_projects, load, load_folder, moved, project_folder
from haop.errors import HaopError, Refused
from haop.steps.adoption import renamed
from haop.steps.adoption.container import connect_client
from haop.system.files import file_type
from haop.system.progress import Progress


def apply_rename(project: Project, progress: Progress) -> None:
    """Update the stored paths of a multi-host cluster made by `haop move`, if the application's folder was renamed.

    The cluster from before the move is updated too, because it refuses `haop up`.
    """
    root = project.root
    if not (
        project.spec.hosts
        and (override := override_record.override_of(project))
        and relocation.has_moved(override, root)
    ):
        return
    for folder in adopted_projects(root.parent):
        record = AdoptionRecord.read(folder)
        if record and (departure := moved.departure(load(folder))) and Path(departure.to) == root:
            old = renamed.apply_rename(Cluster.of(load_folder(folder)), record, progress, successor=root).project
            project_folder.claim(old)
            moved.set_departure(old, departure)  # with the new path
    HOSTS_OVERRIDE.write(project, relocation.write_names(relocation.after_rename(root, override), root))


def reclaim_service(cluster: Cluster, progress: Progress) -> None:
    """Point the adopted service back at this cluster, unless the other cluster of a `haop move` takes the writes.

    Raises:
        Refused: the application uses the other cluster, and this one has its adopted volume with older data.
    """
    project = cluster.project
    if not ((override := override_record.override_of(project)) and (named := override_file.named_folder(override))):
        return
    if named.resolve() == project.root:
        if _has_other_cluster(project, override):  # haop was killed between the two steps
            database_service.point_at_cluster(cluster, progress)
    elif not file_type(named / CONFIG):
        if override_file.is_for_hosts(override) and not project.spec.hosts:
            database_service.point_at_cluster(cluster, progress)
    elif moved.departure(other := load(named)) or moved.arrival(other):
        database_service.point_at_cluster(cluster, progress)
    elif other.spec.hosts and not project.spec.hosts:
        hint = f"work there: haop -C {other.root} status"
        raise Refused(f"{override.service} leads to the cluster in {other.root}, which has newer data", hint=hint)


def attach_copied_folder(cluster: Cluster, folder: Path) -> None:
    """Point the override in a copied application folder at this cluster, under that folder's Compose project name.

    Raises:
        Refused: Compose cannot read the files.
    """
    if not (
        (service := cluster.project.spec.application.service) and (file := override_file.file_with_override(folder))
    ):
        return
    project = ComposeProject(name="", folder=str(folder), files=start_command.files_including(file, folder))
    override = Override(project=project, service=service, file=str(file), copy=None, text="")
    try:
        override_file.write(override := override_refresh.pointing_at(cluster.project, override))
        override = replace(override, project=replace(project, name=compose_project.default_name(project)))
    except HaopError as error:
        hint = "set the variables that `docker compose config` needs in this shell; then repeat the command"
        raise Refused(f"Compose cannot read the files in {folder}: {error.message}", hint=hint) from error
    HOSTS_OVERRIDE.write(cluster.project, relocation.write_names(override, cluster.project.root))


def _has_other_cluster(project: Project, override: Override) -> bool:
    """Return whether the service's container is the endpoint of another cluster."""
    with suppress(HaopError), connect_client() as docker:  # an operator's machine needs no Docker
        return bool(
            (found := docker.of_service(override))
            and found["Labels"].get(ADOPTED_SERVICE_OF) not in {None, project.spec.name}
        )
    return False
