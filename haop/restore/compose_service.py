"""Finds the Compose project in which the application has its database."""

from dataclasses import dataclass

from haop.application.compose_project import ComposeProject
from haop.application.stack_record import stack_of
from haop.core.project import Project
from haop.steps.protect.records import ORIGIN


@dataclass(frozen=True, slots=True)
class ComposeService:
    """The protected or adopted service."""

    project: str
    name: str
    files: ComposeProject | None = None


def of(project: Project) -> ComposeService | None:
    """Return the database's service; None for a cluster of `haop init`, and for a container without Compose."""
    if (stack := stack_of(project)) and stack.project.folder:
        return ComposeService(stack.project.name, stack.databases[0].service, stack.project)
    container = project.spec.container
    if not (container and container.project):
        return None
    # Without snapshots or a store, haop has recorded only where the container came from.
    if origin := ORIGIN.read_if_intact(project):
        return ComposeService(container.project, origin.service, ComposeProject(**origin.project))
    return ComposeService(container.project, container.service or "")
