"""Starts the services of the application, and observes that they run.

Compose is not given the adopted service: it would wait for that service's next health check, and might replace it.
"""

import shlex
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from haop.application import compose_project, override_file, start_command
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.application.override_record import override_of
from haop.clients.docker import other_project
from haop.clients.docker.other_project import Container
from haop.core.project import Project
from haop.errors import DeadlineExceeded, HaopError
from haop.model.hint import Hint
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_STEADY_SECONDS, _RECOVERED_SECONDS = 5.0, 25.0  # for which a container must run; the latter once it has crashed
_SETTLE_SECONDS, _HEALTH_SECONDS = 35.0, 600.0


class ApplicationServices:
    """The services that `ran` before; if none are known, those of a plain `docker compose up`."""

    def __init__(self, project: Project, ran: Sequence[str]) -> None:
        self._project, self._ran = project, ran
        self._services: list[str] | None = None

    def command(self) -> str:
        """Return the shell command with which the operator would start the services."""
        override, names = self._override, []
        with suppress(HaopError), other_project.opened(override.project.name) as docker:  # the command shows why
            known = self._previously_running()
            # It has had no primary. Until its next check, Compose would refuse to start what depends on it.
            if any(each.service == override.service and each.health == "unhealthy" for each in docker.containers()):
                names = ["--no-deps", *self._to_start()]
            elif known and not {*known} <= {*compose_project.configuration(override.project)["services"]}:
                names = known  # some have a profile
        return " ".join(["cd", shlex.quote(override.project.folder), "&&", start_command.command(override), *names])

    def are_running(self) -> bool:
        """Return whether each service has a running container; False if that is unknown."""
        name = self._override.project.name
        with suppress(HaopError), other_project.opened(name) as docker:  # the command to start them shows why
            running = {each.service for each in docker.containers() if each.state == "running" and not each.is_one_off}
            return bool(running - {self._override.service}) and running >= {*self._to_start()}
        return False

    def missing(self) -> list[str]:
        """Return the services that ran before, and that the Compose files here lack."""
        return [name for name in self._ran if name not in self._to_start()]

    def build(self, service: str) -> None:
        """Build the image of a service."""
        compose_project.build(self._override.project, service)

    def create(self, *, keeps_images: bool) -> None:
        """Create the containers. With `keeps_images`, no `pull_policy` replaces an image that is here."""
        if services := self._to_start():
            compose_project.create(self._override.project, *services, keeps_images=keeps_images)

    def start(self, *, keeps_images: bool) -> None:
        """Start the containers. With `keeps_images`, no `pull_policy` replaces an image that is here."""
        if services := self._to_start():
            with other_project.opened(self._override.project.name) as docker:
                for each in docker.containers():
                    if each.service in services and each.state == "restarting":  # Docker may wait for a minute
                        docker.stop(each)
            compose_project.start(self._override.project, *services, keeps_images=keeps_images)

    def require_running(self, progress: Progress) -> None:
        """Wait for the health checks. Raises `HaopError` if a service has failed."""
        require_running(self._override.project, self._to_start(), self._ran, progress)

    @property
    def _override(self) -> Override:
        override = override_of(self._project)
        assert override
        return override

    def _previously_running(self) -> list[str]:
        if not self._ran:
            return []
        return [name for name in compose_project.service_names(self._override.project) if name in self._ran]

    def _to_start(self) -> list[str]:
        """Return the services to start, with those on which they depend."""
        override = self._override
        if not override_file.is_written(override):
            hint = Hint(f"write the override again: haop adopt {override.service}", "adopt")
            raise HaopError(f"{override.file} lacks haop's override", hint=hint)
        if self._services is None:
            found = compose_project.configuration(override.project, *self._previously_running())["services"]
            self._services = [name for name in found if name != override.service]
        return self._services


def require_running(
    project: ComposeProject, services: Collection[str], ran: Collection[str], progress: Progress
) -> None:
    """Wait for the health checks of a Compose project's services. Raises `HaopError` if one has failed."""
    with progress.step("verify: the application runs"), other_project.opened(project.name) as docker:

        def observe() -> list[Container]:
            return [each for each in docker.containers() if each.service in services and not each.is_one_off]

        def is_steady() -> bool:
            return not any(_is_unsteady(each) for each in observe())

        def is_checked() -> bool:
            return not is_steady() or not any(each.runs and each.health == "starting" for each in observe())

        with suppress(DeadlineExceeded):  # the problems say why
            wait_until(is_steady, deadline=_SETTLE_SECONDS, pause=0.5, waiting_for="the application")
            wait_until(is_checked, deadline=_HEALTH_SECONDS, pause=0.5, waiting_for="its health checks")
        if found := [*problems(observe(), ran)]:
            raise HaopError("; ".join(found), hint="see why, in its folder: docker compose logs")


def problems(containers: Sequence[Container], ran: Collection[str]) -> Iterator[str]:
    """Yield a sentence for each container that does not run well.

    A service that has ended with exit code 0 is a job, such as a migration, unless it `ran` before.
    """
    for each in containers:
        if each.state == "exited":
            if each.exit_code or each.service in ran:
                yield f"{each.service} has ended with exit code {each.exit_code}"
        elif _is_unsteady(each):
            yield f"{each.service} keeps restarting"
        elif each.state != "running":
            yield f"{each.service} does not run ({each.state})"
        elif each.health in {"starting", "unhealthy"}:
            yield f"{each.service} does not pass its health check"


def _is_unsteady(container: Container) -> bool:
    needed = _RECOVERED_SECONDS if container.restarts else _STEADY_SECONDS
    return container.state == "restarting" or (container.runs and time.time() - container.started_at < needed)
