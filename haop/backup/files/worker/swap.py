"""Exchanges the present files of a path for the staged ones, and keeps the present ones.

The exchange consists of renames, which a journal names first. While the journal exists, `settle` takes them back.
"""

import glob
import json
import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

from haop.application import disk_space
from haop.backup.files.mount_table import mount_points
from haop.backup.files.protocol import STAGING, WORK, FindFiles, Settle, Swap
from haop.backup.files.worker.inventory import SQLITE_JOURNALS
from haop.backup.files.worker.merging import copy_attributes, has_files, is_folder, move
from haop.errors import HaopError
from haop.model.text import size
from haop.system import programs, state_file

STAGED, _JOURNAL = "staged", "renames.json"  # in the staging folder


def find_files(job: FindFiles) -> bool:
    """Return whether a folder has a file of the application, or is no folder."""
    return has_files(Path(job.top), _matches(job.top, (*job.closed, STAGING)))


def staging_for(top: Path, only: str) -> Path:
    """Return the staging folder from which a rename reaches a path; a folder above the path may be another disk."""
    target = top / only
    disks = (each for each in mount_points() if target.is_relative_to(each) and each.is_relative_to(top))
    return max(filter(is_folder, disks), default=top) / STAGING


def swap(job: Swap) -> bool:
    """Put the staged files into place, and return whether there were any to keep."""
    top, kept, staging = Path(job.top), Path(job.kept), staging_for(Path(job.top), job.only)
    target, changes = top / job.only, _Changes(job, staging)
    if _is_in_use(kept):
        raise HaopError("the name for the replaced files is taken")
    if is_copied := target in mount_points():  # no rename leaves a disk or a volume
        outgoing = [(path, staging / f"replaced-{number}") for number, path in enumerate(changes.outgoing)]
    else:
        outgoing = [(path, _kept_path(path, target, kept)) for path in changes.outgoing]
    incoming = [(changes.staged(path), path) for path in changes.incoming]
    state_file.replace(staging / _JOURNAL, json.dumps([outgoing, incoming], default=str))
    if outgoing:
        for folder in changes.folders:
            (copy := _kept_path(folder, target, kept)).mkdir(0o700, exist_ok=True)
            copy_attributes(folder, copy)
        if is_copied:
            _copy(changes.outgoing, target, kept)
    for source, destination in (*outgoing, *incoming):
        move(source, destination)
    _flush(staging)
    state_file.remove(staging / _JOURNAL)
    for folder in changes.restored_folders:
        copy_attributes(changes.staged(folder), folder)
    os.chdir(WORK)
    shutil.rmtree(staging, ignore_errors=True)
    return bool(outgoing)


def settle(job: Settle) -> bool:
    """Take back a swap that is not complete, and delete the staged files. Return whether replaced files are kept."""
    kept, staging = Path(job.kept), staging_for(Path(job.top), job.only)
    journal = staging / _JOURNAL
    if journal.exists() and is_folder(staging) and staging.stat().st_uid == 0:  # else the application has made it
        outgoing, incoming = json.loads(journal.read_bytes())
        for source, destination in reversed([*outgoing, *incoming]):
            if os.path.lexists(destination) and not os.path.lexists(source):
                move(Path(destination), Path(source))
        _flush(staging)
        if not any(os.path.lexists(destination) for _, destination in outgoing):
            shutil.rmtree(kept, ignore_errors=True)  # it has only empty folders or copies; a volume's top stays
        state_file.remove(journal)
    os.chdir(WORK)
    shutil.rmtree(staging, ignore_errors=True)
    return _is_in_use(kept)


class _Changes:
    """The paths that a swap takes away and brings. A folder that may be mounted stays, and gets new entries."""

    def __init__(self, job: Swap, staging: Path) -> None:
        self._top, self._staging = Path(job.top), staging
        self.outgoing: list[Path] = []
        self.incoming: list[Path] = []
        self.folders: list[Path] = []  # those that stay, the outer ones first
        target = self._top / job.only
        if not os.path.lexists(self.staged(target)):
            raise HaopError("the downloaded files are gone")
        closed = _matches(job.top, job.closed)
        self._above_closed = _parents(closed)
        self._staying = {staging, *closed, *filter(self._is_only_present, _matches(job.top, job.excluded))}
        self._holding = _parents(self._staying)
        mounts = {target, *(self._top / each for each in job.mounts)}
        self._mounted = mounts | _parents(mounts)
        for disk in mount_points():
            if target in disk.parents and self._staying.isdisjoint((disk, *disk.parents)):
                raise HaopError(f"{disk.relative_to(target)} in it is another disk; restore its parts one by one")
        self._add(self._first_missing_parent(target) or target)
        if job.is_sqlite and self.incoming == [target] and not is_folder(self.staged(target)):
            for suffix in SQLITE_JOURNALS:
                self._add(Path(f"{target}{suffix}"))

    @property
    def restored_folders(self) -> list[Path]:
        """The folders that get the snapshot's owner and mode. PostgreSQL must keep its way to its data."""
        return [each for each in self.folders if each not in self._above_closed and self.staged(each).exists()]

    def staged(self, path: Path) -> Path:
        """Return the path that the snapshot's version of a present path has in the staging folder."""
        return self._staging / STAGED / path.relative_to(self._top)

    def _is_only_present(self, path: Path) -> bool:
        """Return whether the snapshot has nothing in place of an excluded path. A journal goes with its SQLite file."""
        databases = (Path(str(path).removesuffix(suffix)) for suffix in SQLITE_JOURNALS)
        return not any(os.path.lexists(self.staged(each)) for each in databases)

    def _first_missing_parent(self, target: Path) -> Path | None:
        for parent in (self._top / each for each in reversed(target.relative_to(self._top).parents)):
            if not os.path.lexists(parent):
                return parent
            if not is_folder(parent):
                raise HaopError(f"{parent.relative_to(self._top)} is in the way; restore that path as a whole")
        return None

    def _add(self, path: Path) -> None:
        if path in self._staying:
            return
        staged = self.staged(path)
        existing = [each for each in (path, staged) if os.path.lexists(each)]
        if path in existing and all(map(is_folder, existing)) and (path in self._holding or path in self._mounted):
            self.folders.append(path)
            for name in sorted({child.name for folder in existing for child in folder.iterdir()}):
                self._add(path / name)
            return
        if path in existing and path in self._holding and is_folder(path):
            raise HaopError(f"{path.name} is no folder in the snapshot, and has files that must stay")
        if path in existing:
            self.outgoing.append(path)
        if staged in existing:
            self.incoming.append(path)


def _matches(top: str, patterns: Iterable[str]) -> set[Path]:
    paths = (f"{glob.escape(top)}/{pattern}" for pattern in patterns)
    return {Path(each) for path in paths for each in glob.iglob(path, recursive=True, include_hidden=True)}  # noqa: PTH207 - as a snapshot matches


def _parents(paths: Collection[Path]) -> set[Path]:
    return {parent for path in paths for parent in path.parents}


def _is_in_use(kept: Path) -> bool:
    return any(kept.iterdir()) if kept in mount_points() else os.path.lexists(kept)


def _kept_path(path: Path, target: Path, kept: Path) -> Path:
    """Return where a path is kept. A SQLite file's journal keeps its suffix, so that SQLite finds it there too."""
    return Path(f"{kept}{str(path).removeprefix(str(target))}")


def _copy(paths: Sequence[Path], target: Path, kept: Path) -> None:
    lengths = {(status := each.lstat()).st_ino: status.st_blocks * 512 for each in _with_contents(paths)}
    free_bytes, free_inodes = disk_space.available(kept)
    if free_bytes < sum(lengths.values()) or free_inodes < len(lengths):
        raise HaopError(f"the disk has no room to keep the present files ({size(sum(lengths.values()))})")
    names = Path(WORK, "names")
    names.write_bytes(b"\0".join(os.fsencode(each.relative_to(target)) for each in paths))
    os.chdir(target)
    copy = ("cp", "--archive", "--parents", f"--target-directory={kept}", "--")
    programs.run(("xargs", "--null", f"--arg-file={names}", *copy), timeout=None)
    _flush(kept)


def _with_contents(paths: Iterable[Path]) -> Iterator[Path]:
    for path in paths:
        yield path
        if is_folder(path):
            yield from _with_contents(path.iterdir())


def _flush(folder: Path) -> None:
    programs.run(("sync", "--file-system", str(folder)), timeout=None)
