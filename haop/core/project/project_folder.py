"""Distinguishes a cluster's project folder from copied folders on the same machine.

The project folder is the one from which the cluster was first started, for as long as it exists, or until another one
takes over. Over several hosts each operator has a project folder: a clone from git gets a new record with `haop join`,
and a copy has that of its original.
"""

import json
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

from haop.core.project import Project, audit, identity, peek, private_folder
from haop.core.state.record import DOT_HAOP, Damaged
from haop.core.state.records.configuration import PROJECT_FOLDER, ProjectFolder
from haop.core.state.records.runtimes import NODE_FOLDERS, PROCESS_FOLDER
from haop.errors import BadConfiguration
from haop.model.config.sidecar_roles import ReceivesWal
from haop.system import pids
from haop.system.tolerance import tolerated


def find(project: Project, origins: Iterable[Path] = ()) -> Path | None:
    """Return the project folder that owns this project's data and backups; None if it is unknown or gone.

    Args:
        project: its root is returned if that is the project folder, under whichever path it is known.
        origins: folders from which the cluster has run, the earliest first. They count if the recorded folder is gone,
            or if an earlier release has recorded none.

    Raises:
        Damaged: the record cannot be read.
    """
    record = next(filter(None, map(PROJECT_FOLDER.read, _record_folders(project))), None)
    origins = (each for each in origins if not _was_replaced(each, project))
    for folder in chain(_candidate_paths(record, project.root) if record else (), origins):
        if _is_same_folder(folder, project.root):
            return project.root
        if _may_share_resources(folder, project):
            return folder
    return None


def claim(project: Project) -> None:
    """Record `project.root` as the project folder of a cluster that was just started, unless it has another."""
    if project.uses_folder:
        with suppress(OSError, Damaged):  # neither may prevent a start
            write(project, find(project) or project.root)


def take_over(project: Project) -> None:
    """Make `project.root` the cluster's project folder in place of any other, and write an audit event."""
    private_folder.settle(project.root)  # so that this folder has a `.haop` of its own
    former = None
    # No state directory tells the former folder. Over hosts it may be another operator's, and stays a main folder.
    if _record_folders(project) == [project.dot_haop] and not project.spec.hosts:
        with suppress(Damaged):
            former = find(project)
    write(project, project.root)
    if former and former != project.root:
        with tolerated(f"{former} still counts as a main folder", OSError):
            PROJECT_FOLDER.write(former / DOT_HAOP, PROJECT_FOLDER.read(project.dot_haop))
    audit.record(project, "join", f"the cluster's main folder is {project.root}")


def write(project: Project, folder: Path | None) -> None:
    """Record `folder` as the cluster's project folder; None removes the record."""
    wanted = (
        ProjectFolder(os.fsencode(folder).decode(errors="surrogateescape"), identity.folder_inode(folder))
        if folder
        else None
    )
    for each in _record_folders(project):
        if PROJECT_FOLDER.read(each) != wanted:
            PROJECT_FOLDER.write(each, wanted)


def _record_folders(project: Project) -> list[Path]:
    """Return the folders with the record: the state directory decides, and `.haop` gives away a copy with a new ID."""
    return [*dict.fromkeys((project.records, project.dot_haop))]


def _candidate_paths(record: ProjectFolder, root: Path) -> Iterator[Path]:
    """Yield the paths at which the recorded project folder may be now.

    The recorded path comes first; then `root` if the folder was moved there, and paths with one component renamed.
    """
    yield (path := Path(os.fsdecode(record.path.encode(errors="surrogateescape"))))
    moved = [root]
    with suppress(OSError):
        if missing := [each for each in (path, *path.parents) if not each.exists()]:
            moved += (each / path.relative_to(missing[-1]) for each in missing[-1].parent.iterdir())
    yield from (each.resolve() for each in moved if record.stamp and identity.folder_inode(each) == record.stamp)


def _was_replaced(origin: Path, project: Project) -> bool:
    """Return whether the recorded folder has taken over from `origin`, and the project's folder stems from it.

    Only the state directory can say so: the record in a copy may be older than that in `origin`.
    """
    match [*map(PROJECT_FOLDER.read_if_intact, (*_record_folders(project), origin / DOT_HAOP))]:
        case [ProjectFolder(recorded), ProjectFolder(own), ProjectFolder(theirs)]:
            return recorded == own != theirs
    return False


def _is_same_folder(folder: Path, root: Path) -> bool:
    with suppress(OSError):
        return folder.samefile(root)
    return False


def _may_share_resources(folder: Path, project: Project) -> bool:
    """Return whether another folder has a cluster that shares something with this project, or may do so."""
    if _is_same_folder(folder, project.root):
        return False
    try:
        other = peek(folder)
        if not (other and (other.state_directory or other.spec.hosts or NODE_FOLDERS.exists(other))):
            return False
        return not {*_shareable_resources(other)}.isdisjoint(_shareable_resources(project))
    except BadConfiguration:
        return True
    except OSError:  # another user's folder; but without a state directory it may be another machine's path
        return project.records != project.dot_haop


def _shareable_resources(project: Project) -> Iterator[Path | str | int]:
    """Yield what a copied folder may share with its original: containers, volumes, repositories, disks, processes."""
    if project.state_directory:
        yield project.state_directory
    if project.spec.hosts:
        yield f"over hosts: {project.spec.name}"  # with other hosts too: a copy's records have the former ones
    yield from project.spec.application.volumes.values()
    yield from (Path(archive.wal).resolve() for archive in ReceivesWal.among(project.spec.sidecars).values())
    yield from ((NODE_FOLDERS.path(project) / node.name / "data").resolve() for node in project.spec.nodes)
    for path in PROCESS_FOLDER.path(project).glob("*.json"):
        with suppress(FileNotFoundError, KeyError, ValueError):
            process = json.loads(path.read_bytes())
            if pids.is_running(process["pid"], process["identity"]):
                yield process["pid"]
