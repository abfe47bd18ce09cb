"""Snapshots of a project's folder and of a cluster's records, to tell what a command has written."""

import os
from fnmatch import fnmatch
from pathlib import Path

# Below `.haop` or the home: what the guard and the servers write while no command runs.
_WRITTEN_BY_SERVICES = (
    "guard/state.*", "guard/*notifier.*", "guard/log", "guard/acting", "guard/next", "*trends.*", "metrics",
    "local/*/data", "local/*/log", "local/*/run", "local/backup/secrets/compressible",
)  # fmt: skip


def take(*folders: Path) -> dict[Path, object]:
    """A value for each path below the folders, which differs once that path was written. Links are not followed."""
    found = {}
    for folder in folders:
        for parent, children, files in os.walk(folder):
            children[:] = [name for name in children if not _is_of_a_service(Path(parent, name), folder)]
            for name in (*children, *files):
                if not _is_of_a_service(path := Path(parent, name), folder):
                    found[path] = _stamp(path)
    return found


def changed(before: dict, after: dict) -> list[str]:
    """The keys that were added, removed or given another value."""
    return sorted(str(key) for key in {*before, *after} if before.get(key) != after.get(key))


def _is_of_a_service(path: Path, folder: Path) -> bool:
    name = str(path.relative_to(folder)).rpartition(".haop/")[2]
    return any(fnmatch(name, pattern) for pattern in _WRITTEN_BY_SERVICES)


def _stamp(path: Path) -> object:
    if path.is_symlink():
        return path.readlink()
    stat = path.stat()
    if path.is_dir():  # its time changes with the files of the services
        return stat.st_mode
    return stat.st_mode, stat.st_size, stat.st_mtime_ns
