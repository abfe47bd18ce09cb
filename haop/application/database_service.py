"""Starts the adopted service, which leads the application to the primary, with an override that is up to date."""

import os

from haop.addons.endpoint import adopted_service
from haop.addons.endpoint.config import PrimaryEndpoint
from haop.addons.endpoint.feature import FEATURE as ENDPOINT
from haop.application import (
    compose_project,
    override_file,
    override_record,
    override_refresh,
    override_text,
    relocation,
)
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.clients.docker import port_errors
from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.project import claims, identity
from haop.core.state.records.configuration import ADOPTION
from haop.errors import CommandFailed
from haop.model.service import State
from haop.system.progress import Progress


def point_at_cluster(cluster: Cluster, progress: Progress) -> None:
    """Point the override at this cluster, and replace the service's container. Its clients wait for a primary."""
    if (override := override_record.override_of(cluster.project)) and override_file.is_written(override):
        override_refresh.fill_endpoint_volume(cluster, progress)
        with progress.step(f"let {override.service} lead to {cluster.project.spec.name}"):
            override_file.write(override_refresh.pointing_at(cluster.project, override))
            with claims.claim(cluster.project, cluster.project.spec.application.sidecars):
                compose_project.start(override.project, override.service)


def update_override(cluster: Cluster, progress: Progress) -> bool:
    """Rewrite the override in the Compose file if it is outdated, and return whether it was."""
    project = cluster.project
    if not ((override := override_record.override_of(project)) and (before := override_file.read(override))):
        return False
    current = _write_current_override(cluster, override, progress)
    if current != override:
        override_record.save(project, current)
    # A deployment may run from a new checkout each time, which has the override as it was committed.
    here = relocation.with_paths_in(project.root.parent, override, project.root.name)
    if here.file != override.file and override_file.named_folder(here) == project.root:
        _write_current_override(cluster, here, progress)
    return current.text != before


def create(cluster: Cluster, progress: Progress) -> None:
    """Create or renew the service's container on a follower, so that a promotion only has to start it."""
    if not ((override := override_record.override_of(cluster.project)) and override_file.is_written(override)):
        return
    override_refresh.fill_endpoint_volume(cluster, progress)
    found = cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name)
    if update_override(cluster, progress) or not found or adopted_service.SETTINGS not in found["Config"]["Labels"]:
        with progress.step(f"create the service {override.service}"):
            if found and found["State"]["Running"]:
                ENDPOINT.stop(cluster)
                compose_project.start(override.project, override.service)
            else:
                compose_project.create(override.project, override.service)


def start(cluster: Cluster, progress: Progress, *, renews: bool = False) -> None:
    """Start the adopted service if it is stopped: only through it can haop see that the application works.

    With `renews`, Compose also replaces a running container whose configuration has changed.
    """
    adoption, name = AdoptionRecord.read(cluster.project.root), PrimaryEndpoint.name
    if not (adoption and adoption.override and override_file.is_written(adoption.override)):
        return
    if renews or cluster.runtime.state(name).state is not State.RUNNING:
        restore_files(cluster, progress)
        try:
            _start_container(cluster, adoption.override, progress)
        except CommandFailed:
            # Not beforehand: a new override may need a pull or a build, and a promotion must not depend on a registry.
            if not update_override(cluster, progress):
                raise
            _start_container(cluster, adoption.override, progress)


def restore_files(cluster: Cluster, progress: Progress) -> None:
    """Rewrite haop's generated files and the Compose override, if the paired machine's folder was copied over them."""
    project = cluster.project
    if not identity.is_peer(project.records, identity.read_cluster_id(project.root)):
        return
    render.write_stack(cluster, progress)
    if (
        ADOPTION.exists(project.records)  # The record in the folder is the other machine's.
        and (adoption := AdoptionRecord.read(project.root))
        and adoption.override
        and override_file.is_written(adoption.override)
    ):
        override_file.write(adoption.override)


def network(override: Override) -> str:
    """Return Docker's name of a network on which the application reaches the service."""
    found = compose_project.configuration(override.project, override.service)
    networks = (name for name in found["services"][override.service]["networks"] if name != override_text.NETWORK)
    return str(found["networks"][next(networks)]["name"])


def _write_current_override(cluster: Cluster, override: Override, progress: Progress) -> Override:
    current = override_refresh.updated_override(cluster.project, override)
    if current.text != override_file.read(override):
        override_refresh.fill_endpoint_volume(cluster, progress)
        with progress.step(f"update haop's override in {os.path.relpath(override.file, cluster.project.root.parent)}"):
            override_file.write(current, verify=override_file.verified_service)
    return current


def _start_container(cluster: Cluster, override: Override, progress: Progress) -> None:
    with progress.step(f"start {override.service}"):
        name, is_blocked = PrimaryEndpoint.name, False
        try:
            compose_project.start(override.project, override.service)
        except CommandFailed as error:
            if not (is_blocked := port_errors.classify(error.output) is port_errors.PortInUse):
                raise
        cluster.runtime.containers(name).exists(name)  # finds the new container
        if is_blocked:  # a node that has the port gives it up
            cluster.runtime.start(cluster.sidecar(name))
