"""Compares the follower's images with those that the application runs on the source, and renews them.

A name says nothing: after a deployment under the same tag, the old image would start on the new schema.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from haop.application import images, without_override
from haop.application.declared import ComposeLocation
from haop.application.override_record import override_of
from haop.clients.docker.daemon import Docker
from haop.core.project import Project
from haop.core.state.records.pairing import Pairing
from haop.errors import HaopError
from haop.model.application_report import Image, RunningService
from haop.model.finding import Finding, Severity, advice
from haop.steps.follow import image_transfer
from haop.steps.follow.application import running_services
from haop.steps.follow.findings import follow_command
from haop.steps.follow.image_transfer import ImageOrigin
from haop.system.progress import Progress

STALE = "follower-images-stale"


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceImage:
    """An image of the source, and the name that it must have on this machine."""

    name: str
    image: Image
    services: tuple[str, ...]
    builder: str | None = None  # the service whose `build` makes an image of this name

    @property
    def names_other_version(self) -> bool:
        """Whether the Compose files here ask for another version. The source's image must not get such a name."""
        return _version(self.name) not in {"latest", _version(self.image.name)}


class ServiceImages:
    def __init__(self, project: Project, docker: Docker) -> None:
        self._project, self._docker, self._override = project, docker, override_of(project)

    def to_start(self) -> list[SourceImage]:
        """Return the source's images, under the names by which Compose would start them here."""
        if not (reported := self._reported()):
            return []
        services = self._declared
        used = (each for each in reported if each.name in services)
        used = (each for each in used if each.has_run or not services[each.name].get("profiles"))
        needed = self._by_name((services[each.name]["image"], each) for each in used)
        return [
            replace(each, builder=next((n for n in each.services if "build" in services[n]), None)) for each in needed
        ]

    def stale(self, among: Iterable[SourceImage] | None = None) -> list[SourceImage]:
        """Return the source's images that are missing or different on this machine.

        Without `among`, both the source's names and the names of `to_start` are checked.
        """
        if among is None:
            as_on_source = self._by_name((each.image.name, each) for each in self._reported())
            among = {each.name: each for each in (*as_on_source, *self.to_start())}.values()
        return [each for each in among if not images.has_same_image(self._docker, each.name, each.image)]

    def at_risk(self) -> list[SourceImage]:
        """Return the source's images that this machine lacks.

        An image does not count if it only lacks its name here, as after a rename of the folder.
        """
        docker = self._docker
        return [each for each in self.stale() if docker.has_image(each.name) or not docker.has_image(each.image.id)]

    def renew(
        self, stale: Iterable[SourceImage], origin: ImageOrigin | None, progress: Progress
    ) -> dict[SourceImage, str]:
        """Get these images from their registries, or from `origin`. Returns the failures, with reasons."""
        failures = {}
        for each in stale:
            if each.names_other_version:
                failures[each] = f"the Compose files here name {each.name}, but the source runs {each.image.name}"
                continue
            try:
                with progress.step(f"get the image {each.name}") as report:
                    image_transfer.provide(self._docker, origin, each.image, each.name, report)
            except HaopError as error:
                failures[each] = error.reason
        return failures

    def _reported(self) -> tuple[RunningService, ...]:
        report = running_services.read_source(self._project.records)
        return report.services or () if report and self._override else ()

    @cached_property
    def _declared(self) -> Mapping[str, Mapping[str, Any]]:
        """The services in the Compose files; empty in the guard, which does not see the application's folder."""
        if self._override and self._project.uses_folder:
            with suppress(HaopError, OSError, UnicodeError):  # the drill reports that, and so does a start
                return without_override.declarations(self._override).services
        return {}

    def _by_name(self, named: Iterable[tuple[str, RunningService]]) -> list[SourceImage]:
        """Return one image for each image name, with the services that use it.

        Of services that share a name, the newest container decides, as the next `docker compose up` would.
        """
        needed: dict[str, SourceImage] = {}
        for pattern, service in named:
            assert self._override
            site = ComposeLocation.of(self._override.project)
            name, image = site.named(pattern), replace(service.image, name=site.named(service.image.name))
            name = name.removesuffix(":latest")
            others = needed[name].services if name in needed else ()
            needed[name] = SourceImage(name=name, image=image, services=(*others, service.name))
        return [*needed.values()]


def services_of(needed: Iterable[SourceImage]) -> tuple[str, ...]:
    """Return the sorted names of the services that use these images."""
    return tuple(sorted({service for each in needed for service in each.services}))


def findings(stale: list[SourceImage], paired: Pairing, *, copies_files: bool) -> Iterator[Finding]:
    """Yield the follower's finding about stale images.

    Without the file sync the operator provides the application, so the finding is only a note.
    """
    if stale and copies_files:
        hint = f"the guard is fetching it; if that lasts: {stale_hint(stale, paired)}"
        yield Finding(code=STALE, severity=Severity.WARNING, message=stale_message(stale, paired), hint=hint)
    elif stale:
        yield advice(code=STALE, message=stale_message(stale, paired), hint=f"{follow_command(paired)} --files")


def stale_message(stale: Iterable[SourceImage], paired: Pairing) -> str:
    """Return the message that names the services whose image the follower lacks."""
    return f"this follower lacks the image that {paired.peer} runs for {', '.join(services_of(stale))}"


def stale_hint(stale: Iterable[SourceImage], paired: Pairing) -> str:
    """Return the hint that says how the follower gets these images."""
    renew = "on the follower: haop follow"
    for each in stale:
        if each.names_other_version:
            return (
                f"the Compose files here name {each.name}, but {paired.peer} runs {each.image.name}: "
                f"make the files or their .env name the version that runs; then {renew}"
            )
        if "@" in each.name:
            return f"only its registry has {each.name}, so the follower must reach that; then {renew}"
    return renew


def _version(name: str) -> str:
    """Return the tag or digest in an image's name.

    >>> [_version(each) for each in ("web", "localhost:5000/web", "web:2", "web:2@sha256:ab")]
    ['latest', 'latest', '2', 'ab']
    """
    _, colon, version = name.rpartition("/")[2].rpartition(":")
    return version if colon else "latest"
