"""Gives the stack, the repository and the task of a project, from its `haop.toml` and its records.

`variables` are the values of the project's `.env`.
"""

import platform
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from haop.application.compose_project import ComposeProject
from haop.application.stack import Database, Stack
from haop.application.stack_record import as_renamed
from haop.backup.config import Archive, Offsite, archive_with_files
from haop.backup.files.jobs import FileRepository
from haop.backup.files.protocol import PAIRED, REHEARSAL
from haop.backup.files.records import SELECTION, Selection, Status
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.core.project import Project
from haop.core.project.names import ID_KEY
from haop.errors import HaopError
from haop.model.hint import only_up
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated


def task(project: Project, variables: Mapping[str, str]) -> Task | None:
    """Return the task of a project; None unless this machine backs up its application's files."""
    archive = archive_with_files(project.spec.sidecars)
    if not (archive and (selection := SELECTION.read(project))):
        return None
    tags = {}
    if project.spec.rehearsal:
        tags[REHEARSAL] = "yes"
    if project.spec.has_link:
        tags[PAIRED] = "yes"
    return Task(
        stack=_stack(project, selection),
        repository=repository(project, variables),
        selection=selection,
        archive=archive,
        status=StatusStore.of(project),
        tags=tags,
    )


def stack(project: Project) -> Stack | None:
    """Return the stack whose files this machine backs up, or has backed up."""
    return _stack(project, selection) if (selection := SELECTION.read(project)) else None


def _stack(project: Project, selection: Selection) -> Stack:
    """The guard cannot read the project folder, so the stack comes from the selection, and not from `stack_of`."""
    manifest = selection.manifest
    return Stack(as_renamed(ComposeProject(**manifest.project), project), tuple(map(Database, manifest.databases)))


def task_for_command(project: Project, variables: Mapping[str, str], operator: Operator) -> Task | None:
    """Return the task, ready to run. None if the backup is off, or with a warning if another machine has the files.

    Raises:
        HaopError: the backup is on, but `haop up` has not selected the mounts.
    """
    if own_task := task(project, variables):
        own_task.repository.provide_image(operator)
        return own_task
    if recorded := status(project):
        if not project.spec.hosts or recorded.machine in {"", platform.node()}:
            raise HaopError("haop has not examined the application's mounts", hint=only_up("examine them"))
        operator.warn(f"the application's files are backed up on {recorded.machine}", "for the files, run this there")
    return None


def repository(project: Project, variables: Mapping[str, str]) -> FileRepository:
    """Return the repository to which a project's snapshots go."""
    spec = project.spec
    offsite, archive = spec.sidecars.get(Offsite.name), spec.sidecars.get(Archive.name)
    folder = archive.repository if isinstance(archive, Archive) else None
    if spec.hosts and (selection := SELECTION.read(project)):
        folder = selection.repository
    if isinstance(offsite, Offsite):
        return replace(FileRepository.in_store(spec.name, variables[ID_KEY], offsite, variables), folder=folder)
    return FileRepository(cluster=spec.name, cluster_id=variables[ID_KEY], store=None, folder=folder)


def latest_selection(project: Project, variables: Mapping[str, str]) -> Selection | None:
    """Return the mounts as the newest snapshot or `haop up` has found them; None unless this machine backs them up."""
    if not (own_task := task(project, variables)):
        return None
    with suppress(HaopError):  # Over hosts etcd has the status, and may be down.
        return own_task.latest(own_task.status.read())
    return own_task.selection


def status(project: Project) -> Status | None:
    """Return the status of the file backup; None if it is off, or unknown."""
    if archive_with_files(project.spec.sidecars):
        with tolerated("the age of the files' backup is unknown"):
            return StatusStore.of(project).read()
    return None
