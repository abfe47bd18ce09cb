"""The services that a promotion has left with another image than the former source ran."""

from collections.abc import Container, Iterator, Mapping, Sequence

from haop.application import data_mounts, images
from haop.application.declared import ComposeLocation
from haop.application.override_record import override_of
from haop.clients.docker import other_project
from haop.clients.docker.daemon import Docker
from haop.core.project import Project
from haop.core.project.audit import record as audit
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing
from haop.model.finding import Finding, Severity
from haop.steps.follow.application.service_images import SourceImage
from haop.steps.follow.records import STALE_SERVICES, StaleService, StaleServices


def replaceable_images(project: Project, needed: Sequence[SourceImage]) -> list[SourceImage]:
    """Return the images that a promotion may still replace.

    A repeated promotion must not undo a later deployment on this machine.
    """
    if not (earlier := _read(project)):
        return [*needed]
    docker, wrong = Docker(), {(each.image, each.fingerprint) for each in earlier.services.values()}
    present = {
        each.name: found.fingerprint for each in needed if (found := images.first_local_image(docker, each.name))
    }
    return [each for each in needed if (each.name, present.get(each.name)) in wrong]


def record(project: Project, needed: Sequence[SourceImage], rebuilt: Container[SourceImage]) -> None:
    """Observe which image each service has, and record the services with a wrong one or none."""
    docker, found = Docker(), {}
    for each in needed:
        for service in each.services:
            if (present := _fingerprint(project, docker, service, each.name)) != each.image.fingerprint:
                found[service] = StaleService(
                    each.name, present, each in rebuilt, (*each.image.published, each.image.id)[0]
                )
    if needed:
        _write(project, found)


def findings(project: Project, paired: Pairing, docker: Docker) -> Iterator[Finding]:
    """Yield a finding if services still have the stale image with which the promotion left them."""
    if stale := _remaining(project, docker):
        names = (name + " (built here from the copied files)" * each.is_rebuilt for name, each in stale.items())
        wanted = ", ".join(sorted({each.wanted for each in stale.values()}))
        yield Finding(
            code="application-stale",
            severity=Severity.WARNING,
            message=f"services have another image than {paired.peer} ran, and may not fit the data: {', '.join(names)}",
            hint=f"once the registry or that machine gives {wanted}: haop promote --start-application; "
            "if the application works as it is: haop acknowledge",
        )


def acknowledge(project: Project) -> list[str]:
    """Clear the finding that a promotion left services without the source's image, and audit that loss.

    Returns a line that names the services; no line if there are none.
    """
    if not (stale := _remaining(project, Docker())):
        return []
    lost = f"the image that the other machine ran for {', '.join(stale)}"
    audit(project, "acknowledge", f"lost: {lost}")
    _write(project, {})
    return [lost]


def _remaining(project: Project, docker: Docker) -> dict[str, StaleService]:
    services = sorted(found.services.items()) if (found := _read(project)) else ()
    return {
        name: each
        for name, each in services
        if each.fingerprint and _fingerprint(project, docker, name, each.image) == each.fingerprint
    }


def _read(project: Project) -> StaleServices | None:
    """Return the stale services recorded by the promotion that has made this machine the source."""
    found = STALE_SERVICES.read_if_intact(project)
    paired = pairing.read(project.records) if found else None
    return found if found and paired and found.term == paired.term else None


def _write(project: Project, services: Mapping[str, StaleService]) -> None:
    paired = pairing.read(project.records)
    assert paired
    STALE_SERVICES.write(project, StaleServices(paired.term, services))


def _fingerprint(project: Project, docker: Docker, service: str, name: str) -> str | None:
    """Return the fingerprint of the image that a service runs, or else of the image with which it would start."""
    override = override_of(project)
    containers = (
        filter(other_project.runs, data_mounts.containers_of(docker, ComposeLocation.of(override.project)))
        if override
        else ()
    )
    image = images.first_local_image(
        docker, *(each["ImageID"] for each in containers if each["Labels"][data_mounts.SERVICE] == service), name
    )
    return image.fingerprint if image else None
