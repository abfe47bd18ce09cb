"""Starts the adopted application on the machine that takes the writes, and observes that it runs.

Compose is not given the adopted service: it would wait for that one's next health check, and might replace it.
"""

import logging
import shlex
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property

from haop.application import compose_project, override_file
from haop.application.override import Override
from haop.application.override_record import override_of
from haop.application.start_command import command as compose_command
from haop.docker import other_project
from haop.docker.containers import Containers
from haop.docker.other_project import Container
from haop.errors import DeadlineExceeded, HaopError
from haop.file_sync import synced_mounts
from haop.follow.application import stale_services
from haop.follow.application.service_images import ServiceImages, SourceImage
from haop.model.hint import Hint
from haop.project import Project
from haop.project.record_file import RecordFile
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_STEADY_SECONDS, _RECOVERED_SECONDS = 5.0, 25.0  # for which a container must run; the latter once it has crashed
_SETTLE_SECONDS, _HEALTH_SECONDS = 35.0, 600.0


@dataclass(frozen=True, slots=True)
class Consent:
    """It outlasts an interrupted promotion."""

    term: int  # of that promotion
    services: tuple[str, ...]


def consent(project: Project) -> RecordFile[Consent]:
    return RecordFile(project.records / "application-to-start.json", Consent, "delete it, then: haop promote")


class Application:
    """The services that ran on the other machine; if none are known, those of a plain `docker compose up`."""

    def __init__(self, project: Project, ran: Sequence[str]) -> None:
        self._project, self._ran = project, ran
        self._services: list[str] | None = None

    @cached_property
    def _images(self) -> ServiceImages:
        return ServiceImages(self._project, Containers("", None))

    @property
    def _lines(self) -> Override:
        lines = override_of(self._project)
        assert lines
        return lines

    def command(self) -> str:
        """What the operator would type."""
        lines, names = self._lines, []
        with suppress(HaopError), other_project.opened(lines.project.name) as docker:  # the command shows why
            known = self._known()
            # It has had no primary. Until its next check, Compose would refuse to start what depends on it.
            if any(each.service == lines.service and each.health == "unhealthy" for each in docker.containers()):
                names = ["--no-deps", *self._wanted()]
            elif known and not {*known} <= {*compose_project.configuration(lines.project)["services"]}:
                names = known  # some have a profile
        return " ".join(["cd", shlex.quote(lines.project.folder), "&&", compose_command(lines), *names])

    def missing(self) -> list[str]:
        """The services that ran there, and that the Compose files here lack."""
        return [name for name in self._ran if name not in self._wanted()]

    def get_images(self, url: str | None, progress: Progress) -> dict[SourceImage, str]:
        """Before the promotion: get the source's images. Returns the failures that concern the start, with reasons."""
        failures, needed = self._images.renew(self._images.stale(), url, progress), self._images.to_start()
        for image in failures.keys() - needed:
            _LOG.warning("the source's image %s is not here: %s", image.name, failures[image])
        return {image: why for image, why in failures.items() if image in needed}

    def record_stale(self) -> None:
        """After a promotion that does not start the application: record the services with a stale image."""
        with tolerated("the application's images were not examined", HaopError, OSError):
            stale_services.record(self._project, stale_services.unsettled(self._project, self._images.to_start()), ())

    def create(self, progress: Progress) -> None:
        with progress.step("get the application's images; create its containers"):
            if services := self._wanted():
                compose_project.create(self._lines.project, *services, keeps_images=bool(self._images.to_start()))

    def start(self, url: str | None, progress: Progress) -> None:
        """Start the services with the source's images, which may come through ssh from `url`."""
        with self._with_images(url, progress), progress.step("start the application"):
            if services := self._wanted():
                with other_project.opened(self._lines.project.name) as docker:
                    for each in docker.containers():
                        if each.service in services and each.state == "restarting":  # Docker may wait for a minute
                            docker.stop(each)
                compose_project.start(self._lines.project, *services, keeps_images=bool(self._images.to_start()))

    def require_running(self, progress: Progress) -> None:
        """Wait for the health checks. Raises `HaopError` if a service has failed."""
        with progress.step("verify: the application runs"), other_project.opened(self._lines.project.name) as docker:

            def observe() -> list[Container]:
                return [each for each in docker.containers() if each.service in self._wanted() and not each.is_one_off]

            def is_steady() -> bool:
                return not any(_is_unsteady(each) for each in observe())

            def is_checked() -> bool:
                return not is_steady() or not any(each.runs and each.health == "starting" for each in observe())

            with suppress(DeadlineExceeded):  # the problems say why
                wait_until(is_steady, deadline=_SETTLE_SECONDS, pause=0.5, waiting_for="the application")
                wait_until(is_checked, deadline=_HEALTH_SECONDS, pause=0.5, waiting_for="its health checks")
            if found := [*problems(observe(), self._ran)]:
                raise HaopError("; ".join(found), hint="see why, in its folder: docker compose logs")

    @contextmanager
    def _with_images(self, url: str | None, progress: Progress) -> Iterator[None]:
        """After the promotion: get the source's images if possible, and after the block record each stale service."""
        needed, rebuilt = [], []
        with tolerated("the application's images were not renewed", HaopError, OSError):
            needed = stale_services.unsettled(self._project, self._images.to_start())
            for image, why in self._images.renew(self._images.stale(needed), url, progress).items():
                _LOG.warning("the image that the source ran for %s is not here: %s", ", ".join(image.services), why)
                if image.builder and synced_mounts.active(
                    self._project
                ):  # the copied files are newer than the old image
                    with tolerated(f"{image.builder} was not built"), progress.step(f"build {image.builder}"):
                        compose_project.build(self._lines.project, image.builder)
                        rebuilt.append(image)
        try:
            yield
        finally:
            with tolerated("the application's images were not examined", HaopError, OSError):
                stale_services.record(self._project, needed, rebuilt)

    def _known(self) -> list[str]:
        if not self._ran:
            return []
        return [name for name in compose_project.service_names(self._lines.project) if name in self._ran]

    def _wanted(self) -> list[str]:
        """With those on which they depend."""
        lines = self._lines
        if not override_file.is_written(lines):
            hint = Hint(f"write them again: haop adopt {lines.service}", "adopt")
            raise HaopError(f"{lines.file} lacks haop's lines", hint=hint)
        if self._services is None:
            found = compose_project.configuration(lines.project, *self._known())["services"]
            self._services = [name for name in found if name != lines.service]
        return self._services


def problems(containers: Sequence[Container], ran: Collection[str]) -> Iterator[str]:
    """A service that has ended well is a job, such as a migration, unless it ran on the other machine."""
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
