"""The services that a promotion has left with another image than the former source ran."""

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass

from haop.adoption.hand_over import lines_of
from haop.docker import other_project
from haop.docker.containers import Containers
from haop.follow import images
from haop.follow.application import survey
from haop.follow.application.declared import Site
from haop.follow.application.service_images import Needed
from haop.model.finding import Finding, Severity
from haop.project import Project, relation
from haop.project.audit import record as audit
from haop.project.record_file import RecordFile
from haop.project.relation import Relation


@dataclass(frozen=True, slots=True)
class _Service:
    image: str
    fingerprint: str  # any other image that the service gets later is the operator's choice
    is_rebuilt: bool


@dataclass(frozen=True, slots=True)
class _Stale:
    term: int
    services: Mapping[str, _Service]


def record(project: Project, needed: Iterable[Needed], rebuilt: Container[Needed]) -> None:
    """Observe which image each service has, and record the services with a wrong one."""
    own, docker, found = relation.read(project.records), Containers("", None), {}
    assert own
    for each in needed:
        for service in each.services:
            present = _fingerprint(project, docker, service, each.name)
            if present and present != each.image.fingerprint:
                found[service] = _Service(each.name, present, each in rebuilt)
    _file(project).write(_Stale(own.term, found) if found else None)


def findings(project: Project, own: Relation, docker: Containers) -> Iterator[Finding]:
    if stale := _remaining(project, own, docker):
        names = (name + " (built here from the copied files)" * each.is_rebuilt for name, each in stale.items())
        yield Finding(
            code="application-stale",
            severity=Severity.WARNING,
            message=f"services have another image than {own.peer} ran, and may not fit the data: {', '.join(names)}",
            hint="deploy the version that ran there on this machine; or, if the application works: haop acknowledge",
        )


def acknowledge(project: Project) -> list[str]:
    """Accept the present images. Returns what was lost."""
    own = relation.read(project.records) if _file(project).path.exists() else None
    if not (own and (stale := _remaining(project, own, Containers("", None)))):
        return []
    lost = f"the image that {own.peer} ran for {', '.join(stale)}"
    audit(project, "acknowledge", f"lost: {lost}")
    _file(project).write(None)
    return [lost]


def _remaining(project: Project, own: Relation, docker: Containers) -> dict[str, _Service]:
    found = _file(project).read_if_intact()
    services = sorted(found.services.items()) if found and found.term == own.term else ()
    return {
        name: each for name, each in services if _fingerprint(project, docker, name, each.image) == each.fingerprint
    }


def _fingerprint(project: Project, docker: Containers, service: str, name: str) -> str | None:
    """Of the image that a service runs, or else of the image with which it would start."""
    lines = lines_of(project)
    containers = filter(other_project.runs, survey.containers_of(docker, Site.of(lines.project))) if lines else ()
    image = images.find(
        docker, *(each["ImageID"] for each in containers if each["Labels"][survey.SERVICE] == service), name
    )
    return image.fingerprint if image else None


def _file(project: Project) -> RecordFile[_Stale]:
    return RecordFile(project.records / relation.FOLDER / "stale_services.json", _Stale)
