"""Finds the uploads that a snapshot has, and that were deleted afterwards."""

import os
from pathlib import Path

from haop.backup.files.protocol import DeletedUploads, FindDeleted, ReadManifest
from haop.backup.files.worker import additions
from haop.backup.files.worker.inventory import SQLITE_JOURNALS
from haop.backup.files.worker.listing import read_manifest
from haop.backup.files.worker.repositories import Repositories

_MOST_PATHS = 100


def find(repositories: Repositories, job: FindDeleted) -> DeletedUploads:
    """Compare the snapshot with the mounts. Nothing records when a file went, but its folder was modified then."""
    manifest = read_manifest(repositories, ReadManifest(job.snapshot))
    databases = {path + suffix for path in manifest.database_paths for suffix in ("", *SQLITE_JOURNALS)}
    mounts = tuple(f"{mount}/" for mount in job.mounts)
    gone = {
        path
        for path in additions.files(repositories.holding(job.snapshot), job.snapshot)
        if path.startswith(mounts) and not os.path.lexists(path) and additions.is_upload(path, manifest, databases)
    }
    if gone and job.later:
        gone -= additions.files(repositories.holding(job.later), job.later)
    tops = [top for top in map(_topmost_missing, gone) if top.parent.lstat().st_mtime >= job.since]
    return DeletedUploads(len(tops), tuple(sorted({*map(str, tops)})[:_MOST_PATHS]))


def _topmost_missing(path: str) -> Path:
    top = Path(path)
    while not os.path.lexists(top.parent):
        top = top.parent
    return top
