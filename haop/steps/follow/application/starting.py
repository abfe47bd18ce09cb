"""Starts the application on a promoted machine, with the services and images that the source ran."""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property

from haop.application.services import ApplicationServices
from haop.clients.docker.daemon import Docker
from haop.core.project import Project
from haop.errors import HaopError
from haop.steps.file_sync import synced_mounts
from haop.steps.follow.application import stale_services
from haop.steps.follow.application.service_images import ServiceImages, SourceImage
from haop.steps.follow.image_transfer import ImageOrigin
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)


class Application:
    """The services that ran on the other machine, and the source's images for them."""

    def __init__(self, project: Project, ran: Sequence[str]) -> None:
        self._project, self.services = project, ApplicationServices(project, ran)

    @cached_property
    def _images(self) -> ServiceImages:
        return ServiceImages(self._project, Docker())

    def get_images(self, origin: ImageOrigin | None, progress: Progress) -> dict[SourceImage, str]:
        """Get the source's images before the promotion, and return the reason for each needed image that failed."""
        failures, needed = self._images.renew(self._images.stale(), origin, progress), self._images.to_start()
        for image in failures.keys() - needed:
            _LOG.warning("the source's image %s is not here: %s", image.name, failures[image])
        return {image: why for image, why in failures.items() if image in needed}

    def record_stale(self) -> None:
        """Record the services with a stale image, after a promotion that does not start the application."""
        with tolerated("the application's images were not examined", HaopError, OSError):
            stale_services.record(
                self._project, stale_services.replaceable_images(self._project, self._images.to_start()), ()
            )

    def create(self, progress: Progress) -> None:
        """Create the application's containers without starting them."""
        with progress.step("get the application's images; create its containers"):
            self.services.create(keeps_images=bool(self._images.to_start()))

    def start(self, origin: ImageOrigin | None, progress: Progress) -> None:
        """Start the services with the source's images, which may come from `origin`."""
        with self._with_images(origin, progress), progress.step("start the application"):
            self.services.start(keeps_images=bool(self._images.to_start()))

    @contextmanager
    def _with_images(self, origin: ImageOrigin | None, progress: Progress) -> Iterator[None]:
        """Get the source's images after the promotion if possible, and record each stale service after the block."""
        needed, rebuilt = [], []
        with tolerated("the application's images were not renewed", HaopError, OSError):
            needed = stale_services.replaceable_images(self._project, self._images.to_start())
            for image, why in self._images.renew(self._images.stale(needed), origin, progress).items():
                _LOG.warning("the image that the source ran for %s is not here: %s", ", ".join(image.services), why)
                # The copied files are newer than the old image.
                if image.builder and synced_mounts.read_if_enabled(self._project):
                    with tolerated(f"{image.builder} was not built"), progress.step(f"build {image.builder}"):
                        self.services.build(image.builder)
                        rebuilt.append(image)
        try:
            yield
        finally:
            with tolerated("the application's images were not examined", HaopError, OSError):
                stale_services.record(self._project, needed, rebuilt)
