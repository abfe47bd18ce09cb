"""Replaces the container of an adopted service in `haop up`, if it is outdated or missing."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from haop.addons.endpoint import adopted_service
from haop.addons.endpoint.config import PrimaryEndpoint
from haop.addons.endpoint.feature import FEATURE as ENDPOINT
from haop.application import compose_project, database_service, override_file, override_record
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.clients.docker.containers import ADOPTED, ADOPTED_SERVICE_OF
from haop.core.cluster import Cluster
from haop.core.project import claims
from haop.core.state.records import replacement
from haop.errors import DeadlineExceeded, HaopError
from haop.steps.adoption import findings, placeholder_volume
from haop.steps.adoption.container import connect_client
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_HEALTH_SECONDS = 65.0  # twice Docker's default interval


def renew_container(cluster: Cluster, progress: Progress, *, is_restoring: bool = False) -> None:
    """Update the override, and replace the adopted service's container if it is outdated or lost.

    A container is outdated if it is of an earlier release or a renamed project, or has another version's pg_dump.
    A missing one is lost if the data have been replaced, or with `is_restoring` are about to be.
    """
    project = cluster.project
    record = None if project.spec.hosts else AdoptionRecord.read(project.root)
    if (record and not record.done) or not (
        (override := override_record.override_of(project)) and override_file.is_written(override)
    ):
        return
    has_new_override = database_service.update_override(cluster, progress)
    with connect_client() as docker:
        found = docker.of_service(override)
        was_removed = not found and docker.application_runs(override)  # else the stack is down on purpose
    is_lost = not found and (is_restoring or replacement.pending(project))  # as after the loss of the machine
    if record and is_lost:
        database_service.start(cluster, progress)
    elif record and was_removed:
        database_service.start(cluster, progress)
        ENDPOINT.after_up(cluster, progress)
    elif found and _needs_replacement(cluster, override, found["Labels"], has_new_override=has_new_override):
        with progress.step(f"replace the container of {override.service}"):
            replace_container(cluster, override, progress, is_running=found["State"] == "running")
    if record and (is_lost or not record.is_marked):
        placeholder_volume.mark(cluster, replace(record, override=override_record.override_of(project)))


def await_health_check(cluster: Cluster, progress: Progress) -> None:
    """Wait for the next health check of an adopted service that has failed some while there was no primary.

    Until then Compose refuses to start the services that depend on a healthy database.
    """

    def is_unhealthy() -> bool:
        name = PrimaryEndpoint.name
        state = (cluster.runtime.containers(name).inspect(name) or {}).get("State", {})
        return bool(state.get("Running") and (state.get("Health") or {}).get("Status") == "unhealthy")

    if is_unhealthy():
        title = f"the health check of {cluster.project.spec.application.service}"
        with progress.step(f"wait for {title}"), suppress(DeadlineExceeded):  # it may have been failing before
            wait_until(lambda: not is_unhealthy(), deadline=_HEALTH_SECONDS, pause=0.2, waiting_for=title)


def _needs_replacement(
    cluster: Cluster, override: Override, labels: Mapping[str, str], *, has_new_override: bool
) -> bool:
    spec = cluster.project.spec
    if ADOPTED_SERVICE_OF not in labels:  # it was started without the override; a finding says so
        return False
    if adopted_service.SETTINGS not in labels or labels.get(ADOPTED) != override.project.name:
        return True
    if spec.hosts:
        return False
    version = findings.clients_version(cluster)
    return version < spec.postgres or (has_new_override and version > spec.postgres)


def replace_container(cluster: Cluster, override: Override, progress: Progress, *, is_running: bool) -> None:
    """Let Compose replace the service's container. The nodes keep running, also with `stop_with_stack`."""
    if cluster.project.spec.hosts and not is_running:  # a spare copy of the application
        compose_project.create(override.project, override.service)
        return
    names = cluster.project.spec.application.sidecars
    with claims.claim(cluster.project, names):
        ENDPOINT.stop(cluster)
        compose_project.start(override.project, override.service)
        for name in names:
            with suppress(HaopError):  # the next step reports a Docker that does not answer
                cluster.runtime.containers(name).exists(name)  # finds the new one
        ENDPOINT.after_up(cluster, progress)
