"""Observes that the application, which has gone on running, works on the restored data."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace

from haop.application import services
from haop.clients.docker import other_project
from haop.clients.docker.other_project import Container
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError
from haop.restore import compose_service
from haop.restore.preflight import Preflight
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_RECOVERY_SECONDS = 60.0  # for an application that has lost its connections


@dataclass(frozen=True, slots=True)
class RunningApplication:
    """The services that ran beside the database before the restore."""

    project: str
    services: Collection[str]


def running(cluster: Cluster, checks: Preflight) -> RunningApplication | None:
    """Return the application's running services; None if haop knows none, or cannot list them."""
    try:
        if not (service := compose_service.of(cluster.project)):
            return None
        project, database = service.project, service.name
        with other_project.opened(project) as docker:
            names = {each.service for each in docker.containers() if each.runs and not each.is_one_off} - {database}
    except HaopError as error:
        checks.unknown(f"whether the application runs: {error.message}")
        return None
    return RunningApplication(project, names) if names else None


def verify(application: RunningApplication, checks: Preflight, progress: Progress) -> None:
    """Wait until the services run and pass their health checks, and tell `checks` if they do not."""
    found: list[str] = []

    def works() -> bool:
        found[:] = _problems(application)
        return not found

    hint = f"see why: docker compose -p {application.project} logs; then restart it, or deploy its earlier version"
    try:
        with (
            progress.step("verify: the application's containers run"),
            suppress(DeadlineExceeded),
        ):  # the problems say why
            wait_until(works, deadline=_RECOVERY_SECONDS, pause=1, waiting_for="the application")
    except HaopError as error:
        checks.unknown(f"whether the application runs: {error.message}", hint)
    else:
        if found:
            checks.missing(f"the application does not work: {'; '.join(found)}", hint)


def _problems(application: RunningApplication) -> Iterator[str]:
    with other_project.opened(application.project) as docker:

        def checked(container: Container) -> Container:
            """Docker's own verdict may be from before the restore, or from its outage."""
            if not (container.health and container.state == "running"):
                return container
            return replace(container, health="healthy" if docker.passes_health_check(container) else "unhealthy")

        own = [each for each in docker.containers() if each.service in application.services and not each.is_one_off]
        yield from services.problems([*map(checked, own)], application.services)
    yield from (f"{name} has no container" for name in sorted({*application.services} - {each.service for each in own}))
