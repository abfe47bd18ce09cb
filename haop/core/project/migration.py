"""Moves a cluster's records from `.haop` to its state directory.

Only a command that changes something does that, under the lock.
"""

import os
from contextlib import suppress
from pathlib import Path

from haop.core.project import Project, identity, locks, project_folder
from haop.core.state import directory
from haop.core.state.record import Damaged
from haop.errors import Refused


def migrate_if_needed(project: Project, found_folder: Path | None = None) -> None:
    """Move the records into the state directory if necessary, unless the disk is full or another command runs.

    `found_folder` is recorded as the project folder; pass it only while holding the project's lock.
    """
    if found_folder:
        with suppress(OSError, Damaged):  # the command may be about to free a full disk
            project_folder.write(project, found_folder)
    if directory.are_gathered(project.dot_haop, project.records, is_project_folder=_is_project_folder(project)):
        return
    # The disk may be full, or another command may be running: the records can be read, and the next command does it.
    with suppress(OSError, Refused), locks.hold_project(project, "migration"):
        move_records(project)


def move_records(project: Project) -> None:
    """Move the records from `.haop` into the state directory. The caller must hold the project's lock."""
    directory.gather(project.dot_haop, project.records, is_project_folder=_is_project_folder(project))


def _is_project_folder(project: Project) -> bool:
    """Return whether `project.root` counts as the cluster's project folder, and not as a copied folder.

    Only the project folder has the present records of an earlier release. `haop up` finds out which folder it is.
    """
    if identity.is_peer(project.records, identity.read_cluster_id(project.root)):
        return False
    recorded = identity.project_folder_of(project.records)
    return recorded is not None and (recorded == project.root or not os.path.isdir(recorded))  # noqa: PTH112 - it never raises
