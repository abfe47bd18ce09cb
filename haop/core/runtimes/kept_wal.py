"""The WAL that nodes keep next to data directories. A folder of segments is complete once it is renamed."""

import os
import shutil
import tarfile
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import IO, TYPE_CHECKING

from haop.system import private_files, state_file
from haop.system.privileges import RunAs

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

FOLDER = "discarded"  # suffix of a folder next to the data directory
_CHUNK = 2**20
_LARGEST_SEGMENT = 2**30


def collect(folder: Path, into: Path, owner: RunAs) -> Sequence[str]:
    """Copy the WAL from a node's folder, with the owner's rights; returns the names that were copied."""
    with owner.files():
        found = sorted(path for path in folder.glob("[!.]*") if path.is_dir() and not path.is_symlink())
        files = [file for source in found for file in sorted(source.iterdir()) if _is_wal(file)]
    for file in files:
        with owner.files():
            descriptor = private_files.open_regular(file)
        with os.fdopen(descriptor, "rb") as stream:
            _store(stream, into / file.parent.name / file.name)
    return [path.name for path in found]


def _is_wal(file: Path) -> bool:
    """Return whether a file can be a segment, by its size."""
    return file.is_file() and file.stat().st_size <= _LARGEST_SEGMENT


def discard(folder: Path, names: Sequence[str]) -> None:
    """Remove the kept WAL with these names."""
    for name in names:
        shutil.rmtree(folder / name)


def collect_from_container(containers: Containers, name: str, folder: PurePosixPath, into: Path) -> Sequence[str]:
    """Copy the WAL from a running or stopped container, as a tar stream; returns the names that were copied."""
    found: set[str] = set()

    def store_all(members: Iterator[tuple[tarfile.TarInfo, IO[bytes] | None]]) -> Sequence[str]:
        while found:  # of an attempt that was cut short
            shutil.rmtree(into / found.pop())
        for member, content in members:
            parts = PurePosixPath(member.name).parts
            if content and len(parts) == 3 and not parts[1].startswith(".") and ".." not in parts:
                found.add(parts[1])
                _store(content, into / parts[1] / parts[2])
        return sorted(found)

    if containers.files.size(name, folder) is None:  # the usual case
        return []
    return containers.files.read_folder(name, folder, store_all)


def discard_in_container(containers: Containers, name: str, folder: PurePosixPath, names: Sequence[str]) -> None:
    """Remove the kept WAL with these names, if the container is running; else it stays for now."""
    found = containers.inspect(name)
    if found and found["State"]["Running"] and not found["State"]["Paused"]:
        containers.execute(name, "rm", "-rf", *(str(folder / kept) for kept in names))


def _store(content: IO[bytes], path: Path) -> None:
    for folder in (path.parent.parent.parent, path.parent.parent, path.parent):
        state_file.make_folder(folder, mode=0o700)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        shutil.copyfileobj(content, file, _CHUNK)
        file.flush()
        os.fsync(file.fileno())
