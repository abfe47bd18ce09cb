"""Finds, in a project's records, the stack whose database the project protects or has adopted."""

from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.mount_limits import OwnFiles
from haop.application.override_record import override_of
from haop.application.stack import Database, Stack
from haop.core.project import Project
from haop.core.state.records.configuration import PROTECTED_CONTAINER
from haop.core.state.records.rename import RENAME, present_name


def as_renamed(recorded: ComposeProject, project: Project) -> ComposeProject:
    """Return the Compose project of a protected container, which may have got another name since it was recorded."""
    configured, rename = project.spec.container, RENAME.read_if_intact(project)
    if not (configured and rename and rename.project and present_name(configured, rename) == rename.present):
        return recorded
    return recorded if recorded.name == rename.present.project else ComposeProject(**rename.project)


def stack_of(project: Project) -> Stack | None:
    """Return the stack of a project; None if its database is no container of the user's on this machine."""
    own_files = OwnFiles.of(project.root, project.spec)
    if container := project.spec.container:
        recorded = PROTECTED_CONTAINER.read(project) or {}
        if container.name:
            database = Database(container.name, recorded.get("volume"))
            return Stack(ComposeProject.around(container.name), (database,), own_files)
        if not (recorded.get("project") and container.service):
            return None
        database = Database(container.service, recorded["volume"])
        return Stack(as_renamed(ComposeProject(**recorded["project"]), project), (database,), own_files)
    if not (override := override_of(project)):
        return None
    adoption = AdoptionRecord.read(project.root)
    database = Database(override.service, adopted_data=DataDirectory.of_adoption(adoption) if adoption else None)
    return Stack(override.project, (database,), own_files, override)
