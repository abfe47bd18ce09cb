"""Brings a cluster's records to their place. Only a command that changes something does that, under the lock."""

import os
from contextlib import suppress
from pathlib import Path

from haop.errors import Refused
from haop.project import Project, identity, locks, project_folder
from haop.state import directory
from haop.state.record import Damaged


def run(project: Project, own: Path | None = None) -> None:
    """`own` is the cluster's own folder, if a caller that holds the lock has found it."""
    if own:
        with suppress(OSError, Damaged):  # the command may be about to free a full disk
            project_folder.remember(project, own)
    if directory.are_gathered(project.dot_haop, project.records, is_project_folder=_is_project_folder(project)):
        return
    # The disk may be full, or another command may be running: the records can be read, and the next command does it.
    with suppress(OSError, Refused), locks.held(project, "migration"):
        gather(project)


def gather(project: Project) -> None:
    """For a caller that holds the lock."""
    directory.gather(project.dot_haop, project.records, is_project_folder=_is_project_folder(project))


def _is_project_folder(project: Project) -> bool:
    """Only that has the present records of an earlier release. `haop up` finds out which folder it is."""
    if identity.is_peer(project.records, identity.id_in(project.root)):
        return False
    own = identity.project_folder_of(project.records)
    return own is not None and (own == project.root or not os.path.isdir(own))  # noqa: PTH112 - it never raises
