"""Replaces the container of an adopted service in `haop up`, where the present one does not do."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from haop.adoption import findings, placeholder_volume
from haop.adoption.container import connect_client
from haop.application import compose_project, database_service, override_file, override_record
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.cluster import Cluster
from haop.docker.containers import ADOPTED, ADOPTED_SERVICE_OF
from haop.endpoint import adopted_service
from haop.endpoint.feature import FEATURE as ENDPOINT
from haop.errors import HaopError
from haop.project import claims
from haop.state.core import replacement
from haop.system.progress import Progress


def renew(cluster: Cluster, progress: Progress) -> None:
    """Replace a container of an earlier release, one with another version's pg_dump, or one of a renamed project."""
    project = cluster.project
    state = None if project.spec.hosts else AdoptionRecord.read(project.root)
    if (state and not state.done) or not (
        (lines := override_record.override_of(project)) and override_file.is_written(lines)
    ):
        return
    has_new_lines = database_service.update_override(cluster, progress)
    with connect_client() as docker:
        found = docker.of_service(lines)
        was_removed = not found and docker.application_runs(lines)  # else the stack is down on purpose
    is_lost = not found and replacement.pending(project)  # as after the loss of the machine
    if state and is_lost:
        database_service.start(cluster, progress)
    elif state and was_removed:
        database_service.start(cluster, progress)
        ENDPOINT.after_up(cluster, progress)
    elif found and _needs_replacement(cluster, lines, found["Labels"], has_new_lines=has_new_lines):
        with progress.step(f"replace the container of {lines.service}"):
            _replace(cluster, lines, progress, is_running=found["State"] == "running")
    if state and (is_lost or not state.is_marked):
        placeholder_volume.mark(cluster, replace(state, override=override_record.override_of(project)))


def _needs_replacement(cluster: Cluster, lines: Override, labels: Mapping[str, str], *, has_new_lines: bool) -> bool:
    spec = cluster.project.spec
    if ADOPTED_SERVICE_OF not in labels:  # it was started without the lines; a finding says so
        return False
    if adopted_service.SETTINGS not in labels or labels.get(ADOPTED) != lines.project.name:
        return True
    if spec.hosts:
        return False
    version = findings.clients_version(cluster)
    return version < spec.postgres or (has_new_lines and version > spec.postgres)


def _replace(cluster: Cluster, lines: Override, progress: Progress, *, is_running: bool) -> None:
    if cluster.project.spec.hosts and not is_running:  # a spare copy of the application
        compose_project.create(lines.project, lines.service)
        return
    names = cluster.project.spec.application.sidecars
    with claims.claim(cluster.project, names):
        ENDPOINT.stop(cluster)
        compose_project.start(lines.project, lines.service)
        for name in names:
            with suppress(HaopError):  # the next step reports a Docker that does not answer
                cluster.runtime.containers(name).exists(name)  # finds the new one
        ENDPOINT.after_up(cluster, progress)
