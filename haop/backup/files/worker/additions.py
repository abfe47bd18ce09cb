"""Finds the uploads between a snapshot and the target among the new files of the following snapshot."""

import os
import re
from collections import Counter
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from haop.backup.files.file_kinds import is_code
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import Restore
from haop.backup.files.worker.inventory import SQLITE_JOURNALS
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import Restic

_MOST_PATTERNS = 500  # for one folder: restic compares each pattern with each file
_OF_DATABASE = re.compile(r"\.(aof|rdb|ibd|wt|ldb|sst)$|\.(db|sqlite3?)-(journal|wal|shm)$")


def new_paths(repositories: Repositories, job: Restore, following: Manifest) -> list[str]:
    """Return the new files of the following snapshot that are in data mounts, and neither code nor a database's."""
    assert job.following
    first, second = repositories.holding(job.snapshot), repositories.holding(job.following)
    if first == second:
        changes = first.run("diff", job.snapshot, job.following).of_type("change")
        added = [each["path"] for each in changes if each["modifier"] == "+" and not each["path"].endswith("/")]
    else:
        added = sorted(files(second, job.following) - files(first, job.snapshot))
    databases = {*job.manifest.database_paths, *following.database_paths}
    databases |= {path + suffix for path in databases for suffix in SQLITE_JOURNALS}
    return [path for path in added if is_upload(path, job.manifest, databases)]


def files(restic: Restic, snapshot: str) -> set[str]:
    """Return the paths of a snapshot that are no folders."""
    return {each["path"] for each in restic.run("ls", snapshot).of_type("node") if each["type"] != "dir"}


def is_upload(path: str, manifest: Manifest, databases: set[str]) -> bool:
    """Return whether a path of a snapshot may be a user's upload. Pure."""
    if not any(path.startswith(f"{each.path}/") for each in manifest.mounts):
        return False
    mount = manifest.mount_of(path)
    if not mount.is_data or is_code(path.removeprefix(mount.path)) or _OF_DATABASE.search(path):
        return False
    return databases.isdisjoint([path, *map(str, PurePosixPath(path).parents)])


def patterns(paths: Sequence[str]) -> str:
    """Return a file of restic's patterns that match at least these paths. restic would expand a `$` in it.

    >>> patterns(["/a/$5 [1].png"])
    '/a/?5??1?.png'
    """
    counts = Counter(each.rpartition("/")[0] for each in paths)
    wanted = (folder if counts[folder := each.rpartition("/")[0]] > _MOST_PATTERNS else each for each in paths)
    return "\n".join(re.sub(r"[^\w/.-]", "?", each) for each in dict.fromkeys(wanted))


def keep_only(top: Path, wanted: set[str], until: float) -> None:
    """Delete all below `top` but the wanted files that are older than the target."""
    for folder, folders, names in os.walk(top, topdown=False):
        for path in (Path(folder, name) for name in (*names, *folders)):
            if path.is_symlink() or not path.is_dir():
                is_kept = os.fsencode(path).decode(errors="replace") in wanted and path.lstat().st_mtime <= until
                if not is_kept:
                    path.unlink()
            elif not any(path.iterdir()):
                path.rmdir()
