"""Keeps the recovery file and the restored secrets out of the application's images, containers and git."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from haop.application import exposure, recovery_copies
from haop.application.compose_project import ComposeProject
from haop.application.exposure import VisibleFolder
from haop.core.project import private_folder
from haop.errors import HaopError, Refused
from haop.restore.machine.stored import StoredProject
from haop.system.tolerance import tolerated


def plan_lines(root: Path) -> Iterator[str]:
    """Yield what the restore will do. The application's Compose files may not be restored yet."""
    with suppress(Refused):  # the restore says so if it needs such a folder
        parent = private_folder.parent_outside([root.parent])
        yield f"the recovery file goes to {parent}, and so do haop's secrets if a build context or a mount has them"


def before_builds(root: Path, stored: StoredProject, compose: ComposeProject | None) -> None:
    """Move the recovery file out of the build contexts and mounts, before the project in `root` is written."""
    _move_recovery_files(root, stored, exposure.visible_folders(root.parent, compose))


def of_written_project(root: Path, stored: StoredProject, compose: ComposeProject | None) -> None:
    """Move the project's secrets and the recovery file out of the build contexts and mounts."""
    _move_all(root, stored, exposure.visible_folders(root.parent, compose))


def of_unknown_application(root: Path, stored: StoredProject) -> None:
    """Move the same files out of a folder into which the owner has yet to copy the application."""
    _move_all(root, stored, [VisibleFolder(root.parent, "the application's folder")])


def out_of_git(folder: Path, stored: StoredProject) -> None:
    """Move the recovery file out of the folder in which the restore has run, which is or may become a checkout."""
    visible = [VisibleFolder(folder.resolve(), "the application's folder")]
    password = stored.access.variables.get(recovery_copies.PASSWORD)
    with tolerated(f"take the recovery file out of {folder}, where git could pick it up", HaopError, OSError):
        recovery_copies.move_out(recovery_copies.directly_in(visible, password), visible)


def _move_all(root: Path, stored: StoredProject, visible: list[VisibleFolder]) -> None:
    exposure.carry_out(root, exposure.plan(root, visible))
    _move_recovery_files(root, stored, visible)


def _move_recovery_files(root: Path, stored: StoredProject, visible: list[VisibleFolder]) -> None:
    password = stored.access.variables.get(recovery_copies.PASSWORD)
    recovery_copies.move_out(recovery_copies.anywhere(root, visible, password), visible)
