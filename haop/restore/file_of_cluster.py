"""Gives `haop restore file` what a cluster knows: its stack, its snapshots, and the time of a target in its WAL."""

import math
from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from pathlib import Path

from haop.application.stack_record import stack_of
from haop.backup import commands
from haop.backup.choice import Target
from haop.backup.config import Archive
from haop.backup.files import of_project
from haop.backup.files.feature import latest_selection, repository_of
from haop.backup.files.jobs import FileRepository
from haop.backup.recovery import Recovery
from haop.backup.store import recovery_file
from haop.backup.store.access import StoreAccess
from haop.core.cluster import Cluster
from haop.core.project import Project
from haop.errors import Refused
from haop.restore import file
from haop.restore.file import BackedUpStack, Moment, PathRestore
from haop.restore.request import FileRequest
from haop.system.progress import Progress


def plan(cluster: Cluster, request: FileRequest, base: Path, progress: Progress) -> AbstractContextManager[PathRestore]:
    """Do what `file.plan` does, for the stack of a cluster."""
    if not request.path.strip():
        raise Refused("no path is named", hint="for example: ./uploads/logo.png")
    project = cluster.project
    stack, archive = stack_of(project), project.spec.sidecars.get(Archive.name)
    if not (stack and isinstance(archive, Archive)):
        raise file.no_snapshot_error()
    repository = repository_of(cluster)
    files = BackedUpStack(
        stack=stack,
        archive=archive,
        today=latest_selection(cluster),
        repository=repository,
        earlier=[*_earlier_stores(project, repository), *_earlier_folders(project, repository)],
        records=project.records,
        project=project,
    )
    return file.plan(files, request, _moment(cluster, request.target, progress), base, progress)


def _earlier_stores(project: Project, present: FileRepository) -> Iterator[tuple[FileRepository, float]]:
    """Yield the other stores that the recovery files open, the newest first, each with the time of its end.

    The recovery file itself stays when its store is removed from `haop.toml`.
    """
    ends = {recovery_file.path_of(project): math.inf}
    ends |= {path: path.stat().st_mtime for path in reversed(recovery_file.former_paths(project))}
    known = {(present.description, present.server)}
    for path, ended in ends.items():
        with suppress(Refused):  # A file that is missing or damaged opens no store.
            access = StoreAccess.from_variables(recovery_file.read(path))
            offsite = replace(access.offsite, image=present.rclone_image or None)
            store = FileRepository.in_store(present.cluster, present.cluster_id, offsite, access.variables)
            if (store.description, store.server) not in known:
                known.add((store.description, store.server))
                yield store, ended


def _earlier_folders(project: Project, present: FileRepository) -> Iterator[tuple[FileRepository, float]]:
    """Yield the folder for backups if a store has taken its place, and any that has the files of an emptied mount."""
    status = of_project.status(project)
    folders = [present.folder, *(lost.left_in for lost in status.emptied)] if status else [present.folder]
    for folder in dict.fromkeys(folders):
        if folder and folder.startswith("/") and folder != present.description:
            yield replace(present, store=None, folder=folder, rclone_image=""), 0


def _moment(cluster: Cluster, target: Target, progress: Progress) -> Moment:
    if target.time or target == Target():
        return Moment(target)
    backups = commands.contents(cluster)
    if (target.lsn or target.before) and (at := Recovery.plan_for_running(cluster, target, progress).choice.commit):
        return Moment(Target(time=at), backups)
    return Moment(target, backups)
