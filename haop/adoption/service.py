"""Replaces the container of an adopted service where the old one cannot work any more."""

from contextlib import suppress

from haop.adoption import application, findings, override, placeholder
from haop.adoption.container import connect_client
from haop.adoption.record import Record
from haop.cluster import Cluster
from haop.docker.containers import ADOPTED
from haop.endpoint.config import PrimaryEndpoint
from haop.endpoint.feature import FEATURE as ENDPOINT
from haop.errors import HaopError
from haop.model.service import State
from haop.operations import render
from haop.project import GUEST_SERVICE_FILE, STATE, claims, identity, replacement
from haop.project.records import ADOPTION
from haop.system import state_file
from haop.system.progress import Progress


def renew(cluster: Cluster, progress: Progress) -> None:
    """After a major upgrade its pg_dump is too old; after a rename it has the former name of its project."""
    root = cluster.project.root
    state = Record.read(root)
    if not (state and state.done and (lines := state.override) and override.is_written(lines)):
        return
    with connect_client() as docker:
        found = docker.of_service(lines)
    if not found and replacement.pending(cluster.project):  # as after the loss of the machine
        start(cluster, progress)
        placeholder.mark(cluster, state)
        return
    is_renamed = found and found["Labels"].get(ADOPTED) not in {None, lines.project.name}
    if is_renamed or findings.has_outdated_clients(cluster):
        with (
            progress.step(f"replace the container of {lines.service}"),
            claims.claim(cluster.project, [PrimaryEndpoint.name]),
        ):
            ENDPOINT.stop(cluster)
            application.start(lines.project, lines.service)
            with suppress(HaopError):  # the next step reports a Docker that does not answer
                cluster.runtime.containers(PrimaryEndpoint.name).exists(PrimaryEndpoint.name)  # finds the new one
            ENDPOINT.after_up(cluster, progress)
    if not state.is_marked:
        placeholder.mark(cluster, state)


def start(cluster: Cluster, progress: Progress) -> None:
    """Start the adopted service if it is stopped: only through it can haop see that the application works."""
    state, name = Record.read(cluster.project.root), PrimaryEndpoint.name
    if not (state and state.override and override.is_written(state.override)):
        return
    if cluster.runtime.state(name).state is not State.RUNNING:
        restore_files(cluster, progress)
        with progress.step(f"start {state.override.service}"):
            application.start(state.override.project, state.override.service)
            cluster.runtime.containers(name).exists(name)  # finds the new container


def restore_files(cluster: Cluster, progress: Progress) -> None:
    """Write what Compose needs for the service, if that is lost or was overwritten from the other machine."""
    project = cluster.project
    is_overwritten = identity.is_peer(project.records, identity.id_in(project.root))
    if is_overwritten or (project.is_applied and not (project.stack / GUEST_SERVICE_FILE).exists()):
        render.write_stack(cluster, progress)
    if not is_overwritten:
        return
    if not (path := project.records / ADOPTION).exists():  # 0.3.0 kept it only in the folder, and in the applied copy
        if not (content := cluster.runtime.applied_files().get(f"{STATE}/{ADOPTION}")):
            return
        state_file.replace(path, content)
    if (state := Record.read(project.root)) and state.override and override.is_written(state.override):
        override.put(state.override, state.override.text)
