"""Fills a repository from the store. While its file `fetching` exists, no cluster writes to it."""

import os
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from haop.backup.layout import FETCHING, IDENTIFIER
from haop.backup.store.failures import Cause, StoreFailed
from haop.backup.store.rules import contents, fetching, lineages, objects
from haop.backup.store.rules.contents import File
from haop.backup.store.worker import reader, tools
from haop.backup.store.worker.folder import Folder, create_readable
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.reader import Reader
from haop.errors import HaopError

_DOWNLOADS = ".fetch"
_FOLDERS = ("backups", "wal", "abandoned")


@dataclass(frozen=True, slots=True)
class Fetch:
    """The download of one lineage into a repository."""

    rclone: Rclone
    folder: Folder
    lineage: str
    shared_backup: str = ""  # The backup service may read this backup's archive while it arrives.

    def for_recovery(self, segment: str, backups: Sequence[str], state: Path) -> None:
        """Fetch the small files, these backups, and the WAL from a segment on, with all of later timelines."""
        if self.folder.text(FETCHING) != self.lineage:
            discard(self.folder)
            create_readable(self.folder.path / FETCHING, f"{self.lineage}\n")
        kept = Reader.kept(self.rclone, state / reader.FOR_FETCH)
        # Before format 10, a cluster that still runs may have replaced a partial segment by the whole one meanwhile.
        for listing in (kept, None, None) if kept else (None, None):
            store = listing or Reader.open(self.rclone)
            files = contents.in_lineage(store.files, self.lineage)
            identifier = [files[IDENTIFIER]] if IDENTIFIER in files else []
            missing = self._download(
                store, [*self._lacking(fetching.for_recovery(files, segment, backups)), *identifier]
            )
            if missing and listing:
                continue
            reader.require_all(missing)
            self._add_first_identifier(store)
            self._move_into_repository()
            if contents.last_entry(store.listed, self.lineage):
                return

    def rest(self, segment: str, keep_seconds: int | None) -> None:
        """Fetch what `for_recovery` has left; of the deleted files only those from about twice the retention."""
        since = 0 if keep_seconds is None else max(time.time() - 4 * keep_seconds, 0)
        store, deleted_since = Reader.open(self.rclone), time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(since))
        files = fetching.for_later(contents.in_lineage(store.files, self.lineage), segment, deleted_since)
        reader.require_all(self._download(store, self._lacking(files)))
        self._move_into_repository()

    @property
    def _downloads(self) -> Path:
        return self.folder.path / _DOWNLOADS

    def _lacking(self, files: Mapping[str, File]) -> list[File]:
        return [file for path, file in files.items() if not self._has(path)]

    def _has(self, path: str) -> bool:
        """Return whether the repository has a file that does not change. A partial segment may have grown."""
        if "/" not in path or path.endswith(".partial.gz"):
            return False
        top, _, name = path.partition("/")
        if top == "backups" and ("/" in name or name.endswith(".tar.gz")):
            return self.folder.has(f"backups/{objects.backup_of(name)}")
        return self.folder.has_in_any_form(objects.uncompressed(path))

    def _download(self, store: Reader, files: Sequence[File]) -> list[str]:
        path = self.folder.path
        needed, free = sum(file.size for file in files), shutil.disk_usage(path).free
        if needed > free:
            raise HaopError(f"that needs {needed >> 20} MiB in {path}, and its disk has {free >> 20} MiB")
        _remove(path, f"{_DOWNLOADS}*")
        try:
            archive = self._share_archive(files)
            missing = store.download(files, self._downloads)
        finally:
            _remove(path, f"{_DOWNLOADS}.*")
        if archive and not (self._downloads / archive.path).stat().st_size:  # The store has not given it.
            missing.append(archive.source)
        return missing

    def _share_archive(self, files: Sequence[File]) -> File | None:
        """Create the empty archive of the shared backup, and link it as `.fetch.ID.zst` for `unpack_early.sh`.

        Only the repository's owner may read it. Without hard links, the backup is unpacked afterwards.
        """
        stem = f"{lineages.prefix_of(self.lineage)}backups/{self.shared_backup}/base.tar"
        archive = next((file for file in files if file.path in {f"{stem}.zst", f"{stem}.gz"} and file.size > 0), None)
        if not archive:
            return None
        (path := self._downloads / archive.source).parent.mkdir(parents=True)
        with path.open("xb") as file:
            if not os.geteuid():
                os.fchown(file.fileno(), *self._owner())
        with suppress(OSError):
            (self.folder.path / f"{_DOWNLOADS}.{self.shared_backup}{Path(archive.path).suffix}").hardlink_to(path)
        return archive

    def _add_first_identifier(self, store: Reader) -> None:
        """The top of the store has the identifier of the first cluster. A later lineage has its own since format 6."""
        if not (prefix := lineages.prefix_of(self.lineage)):
            return
        try:
            reader.require_all(
                store.download([file for file in store.files if file.path == IDENTIFIER], self._downloads)
            )
        except StoreFailed as error:
            if error.cause is not Cause.DAMAGED:
                raise
        if (first := self._downloads / IDENTIFIER).is_file():
            (own := self._downloads / prefix).mkdir(parents=True, exist_ok=True)
            first.replace(own / ("relatives" if (own / IDENTIFIER).exists() else IDENTIFIER))

    def _move_into_repository(self) -> None:
        """Move the downloads to their places, where each backup appears atomically."""
        source = self._downloads / lineages.prefix_of(self.lineage)
        for name in _FOLDERS:
            (source / name).mkdir(parents=True, exist_ok=True)
        for archive in sorted(source.glob("backups/*.tar.gz")):
            tools.unpack(archive)  # A restore detects missing files, and uses an older backup.
            archive.unlink()
        if not os.geteuid():
            _give_away(self._downloads, *self._owner())
        for pattern in (*_FOLDERS, "abandoned/*", "backups/*", "wal/*", "abandoned/*/*", "*"):
            for path in sorted(source.glob(pattern)):
                place = self.folder.path / path.relative_to(source)
                if not place.is_dir() and path.name != "lines":
                    _move(path, place)
        tools.flush(self.folder.path)
        shutil.rmtree(self._downloads)

    def _owner(self) -> tuple[int, int]:
        status = self.folder.path.stat()
        return status.st_uid, status.st_gid


def discard(folder: Folder) -> None:
    """Empty a repository that was being fetched. Refuses one with backups or WAL of its own."""
    has_data = any(files for name in ("wal", "backups") for _, _, files in os.walk(folder.path / name))
    if has_data and not folder.has(FETCHING):
        raise HaopError(f"{folder.path} has backups or WAL: to restore from the offsite store, name an empty folder")
    for name in (*_FOLDERS, *objects.METADATA, "damaged", IDENTIFIER, "relatives", f"{_DOWNLOADS}*", FETCHING):
        _remove(folder.path, name)


def _remove(folder: Path, pattern: str) -> None:
    for path in folder.glob(pattern) if "*" in pattern else [folder / pattern]:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def _move(path: Path, place: Path) -> None:
    """Between two disks the file is copied, which would follow a link at its place."""
    if place.is_symlink():
        place.unlink()
    status = path.lstat()
    shutil.move(path, place)
    if place.lstat().st_uid == status.st_uid:  # Only a copy has lost its owner.
        return
    if place.is_dir():
        _give_away(place, status.st_uid, status.st_gid)
    os.lchown(place, status.st_uid, status.st_gid)


def _give_away(top: Path, user: int, group: int) -> None:
    """Change the owner of a tree. Each folder comes after its content, so the new owner cannot redirect the walk."""
    for _, folders, files, descriptor in os.fwalk(top, topdown=False):
        for name in (*files, *folders):
            os.chown(name, user, group, dir_fd=descriptor, follow_symlinks=False)
    os.chown(top, user, group, follow_symlinks=False)
