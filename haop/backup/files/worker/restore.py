"""Downloads each mount into a staging folder on its own disk, and then moves the files that are missing into place.

So an interrupted restore leaves no half file, which the next one would have to keep.
"""

import errno
import filecmp
import json
import os
import re
import shutil
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath

from haop.application.mount_names import COMPOSE_FOLDER
from haop.backup.files.code_files import is_code
from haop.backup.files.manifest import MANIFEST, Manifest, sqlite_copy_path
from haop.backup.files.protocol import (
    REPLACES,
    STAGING,
    WORK,
    Listing,
    ListSnapshots,
    Placement,
    ReadManifest,
    Restore,
    RestoredFiles,
)
from haop.backup.files.worker import additions
from haop.backup.files.worker.inventory import SQLITE_JOURNALS
from haop.backup.files.worker.restic import Restic, literal
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.system import programs

_OF_COMPOSE = re.compile(r"/(\.env[^/]*|[^/]*\.(env|ya?ml))")


def list_snapshots(restic: Restic, job: ListSnapshots) -> Listing:
    """List the snapshots, with the manifest of the last one before the target: that spares a further container."""
    listed, manifests = restic.snapshots(), {}
    replaced = {each.tags.get(REPLACES) for each in listed}
    snapshots = [each for each in listed if each.id not in replaced]
    if earlier := [each.id for each in snapshots if job.time is None or each.ended <= job.time]:
        with suppress(HaopError):  # the restore may choose another snapshot, which is not damaged
            manifests[earlier[-1]] = read_manifest(restic, ReadManifest(earlier[-1]))
    return Listing(tuple(snapshots), manifests)


def read_manifest(restic: Restic, job: ReadManifest) -> Manifest:
    file = Path(WORK, "manifest.json")
    restic.run("dump", job.snapshot, MANIFEST, f"--target={file}")
    try:
        return converted(json.loads(file.read_bytes()), Manifest)
    except ValueError as error:
        raise HaopError(f"the snapshot's manifest cannot be read: {error}") from error


def run(restic: Restic, job: Restore) -> RestoredFiles:
    """Restore each placement, and flush the files to their disks."""
    result, uploads = RestoredFiles(), []
    if job.following:
        uploads = additions.new_paths(restic, job, read_manifest(restic, ReadManifest(job.following)))
    stagings = {Path(each.folder, STAGING) for each in job.placements}
    attempt = f"{job.snapshot[:8]}-{job.until if job.following else 0}"
    mounts = [_MountRestore(restic, job, each, f"{attempt}/{number}") for number, each in enumerate(job.placements)]
    keeps_downloads = job.is_resumable
    try:
        for staging in stagings:
            _prepare_staging(staging, attempt if job.is_resumable else None)
        found = [each for each in mounts if each.download(uploads)]
        keeps_downloads, result.found = False, bool(found)
        for mount in found:
            mount.install(result)
    finally:
        os.chdir(WORK)
        for staging in () if keeps_downloads else stagings:
            shutil.rmtree(staging, ignore_errors=True)
    programs.run(("sync", "--file-system", *(each.folder for each in job.placements)), timeout=None)
    return result


def _prepare_staging(staging: Path, attempt: str | None) -> None:
    """Create the folder for downloads. Those of the same attempt stay, and restic verifies them."""
    if not (attempt and (staging / attempt).is_dir() and _is_folder(staging) and staging.stat().st_uid == 0):
        shutil.rmtree(staging, ignore_errors=True)
        staging.mkdir(mode=0o700)


class _MountRestore:
    def __init__(self, restic: Restic, job: Restore, placement: Placement, subfolder: str) -> None:
        self._restic, self._job, self._placement = restic, job, placement
        self._staging, self._path = Path(placement.folder, STAGING, subfolder), PurePosixPath(placement.path)
        self._wanted = self._path / placement.only

    def download(self, uploads: Sequence[str]) -> bool:
        """Fill the staging folder, and return whether the snapshots have the wanted path."""
        job = self._job
        (self._staging / "files").mkdir(parents=True, exist_ok=True)
        if not job.only_additions:
            pattern = literal(f"/{self._wanted.relative_to(self._path.parent)}")
            self._download(job.snapshot, str(self._path), "files", f"--include={pattern}")
            self._install_sqlite_copies(pattern)
        self._add_uploads([each for each in uploads if PurePosixPath(each).is_relative_to(self._wanted)])
        for path in (self._staged("files", self._path / each) for each in self._placement.closed):
            if os.path.lexists(path) and path.parent.resolve() == path.parent:  # the data directory has moved since
                shutil.rmtree(path) if _is_folder(path) else path.unlink()
        return os.path.lexists(self._staged("files", self._wanted))

    def install(self, result: RestoredFiles) -> None:
        """Move the staged files that are missing into place."""
        placement, job = self._placement, self._job
        top, wanted = self._staged("files", self._path), self._staged("files", self._wanted)
        if (job.manifest.user, job.manifest.group) != (job.user, job.group):
            self._give_to_operator(top)
        target = Path(placement.folder, placement.file_name)
        if placement.only and os.path.lexists(target / placement.only):
            wanted.rename(wanted.with_name(placement.other_name))
            result.has_other_name = True
        if not placement.file_name:
            self._restore_attributes(top, target)
        whole = set[Path]()
        if not (placement.only or job.only_additions):
            inner = (each for each in job.manifest.database_paths if PurePosixPath(each).is_relative_to(self._path))
            whole = {self._staged("files", each) for each in inner} | {top / ".git"}
            result.kept += self._additional_code(top, target)
        result.kept += _merge(top, target, whole)

    def _additional_code(self, top: Path, target: Path) -> Iterator[str]:
        """Yield the code in the snapshot's folders that the snapshot lacks, such as a later migration."""
        for folder, folders, files in os.walk(target):
            staged = top / Path(folder).relative_to(target)
            folders[:] = [each for each in folders if each not in {".git", "__pycache__"} and (staged / each).is_dir()]
            if staged != top or self._job.manifest.mount_of(str(self._path)).name != COMPOSE_FOLDER:
                yield from (
                    f"{folder}/{each}" for each in files if is_code(each) and not os.path.lexists(staged / each)
                )

    def _staged(self, part: str, path: PurePosixPath | str) -> Path:
        return self._staging / part / PurePosixPath(path).relative_to(self._path.parent)

    def _download(self, snapshot: str, path: str, part: str, selection: str) -> None:
        """Restore from the folder above the mount, because restic gives its target no owner and no mode."""
        source, target = f"{snapshot}:{PurePosixPath(path).parent}", f"--target={self._staging / part}"
        options = ("--sparse", "--exclude-xattr=security.*", "--exclude-xattr=trusted.*")  # they need more rights
        self._restic.run("restore", source, target, selection, *options, fills=self._staging)

    def _install_sqlite_copies(self, pattern: str) -> None:
        """Put the consistent copy in place of each SQLite file that was in use; any other keeps its exact bytes."""
        paths = [each for each in self._job.manifest.sqlite_files if PurePosixPath(each).is_relative_to(self._wanted)]
        if paths:
            self._download(self._job.snapshot, sqlite_copy_path(str(self._path)), "sqlite", f"--include={pattern}")
        for path in paths:
            plain, copy = self._staged("files", path), self._staged("sqlite", path)
            journals = [each for suffix in SQLITE_JOURNALS if (each := Path(f"{plain}{suffix}")).is_file()]
            if plain.resolve() != plain or not plain.is_file() or not copy.is_file():
                continue
            if journals or not _has_same_pages(plain, copy):
                shutil.copystat(plain, copy)
                copy.replace(plain)
                for journal in journals:
                    journal.unlink()

    def _add_uploads(self, paths: Sequence[str]) -> None:
        if not (paths and self._job.following):
            return
        file, top = Path(WORK, "patterns"), self._staged("uploads", self._path)
        file.write_text(additions.patterns([each.removeprefix(str(self._path.parent)) for each in paths]), "utf-8")
        self._download(self._job.following, str(self._path), "uploads", f"--include-file={file}")
        additions.keep_only(top, {str(self._staged("uploads", each)) for each in paths}, self._job.until)
        if top.is_dir() and any(top.iterdir()):
            _merge(top, self._staged("files", self._path), ())

    def _give_to_operator(self, top: Path) -> None:
        """Give the former operator's files to this one, except in a mount whose service runs as that user."""
        job, old = self._job, self._job.manifest
        below = (f"{folder}/{name}" for folder, folders, files in os.walk(top) for name in (*folders, *files))
        for path in (str(top), *below):
            if (status := os.lstat(path)).st_uid == old.user:
                mount = old.mount_of(self._placement.path + path.removeprefix(str(top)))
                # Compose must be able to read its files, which root always can.
                is_needed = job.user and _OF_COMPOSE.fullmatch(path.removeprefix(str(top)))
                is_unused = mount.location.startswith("/") and old.user not in mount.users
                if is_unused or (mount.name == COMPOSE_FOLDER and is_needed):
                    os.lchown(path, job.user, job.group if status.st_gid == old.group else -1)

    def _restore_attributes(self, top: Path, target: Path) -> None:
        """Give an empty folder the mount's owner, mode and ACL. The Compose folder stays the operator's."""
        if all(each.name == STAGING or each.match("*recovery*.env") for each in target.iterdir()):
            status, job = top.stat(), self._job
            is_compose_folder = job.manifest.mount_of(self._placement.path).name == COMPOSE_FOLDER
            os.chown(target, job.user if is_compose_folder and job.user else status.st_uid, status.st_gid)
            shutil.copystat(top, target)


def _has_same_pages(first: Path, second: Path) -> bool:
    """Return whether two SQLite files differ at most in their headers, whose counters a backup changes."""
    with first.open("rb") as one, second.open("rb") as other:
        one.seek(100)
        other.seek(100)
        while (chunk := one.read(2**20)) == other.read(2**20):
            if not chunk:
                return True
    return False


def _merge(source: Path, target: Path, whole: Collection[Path]) -> list[str]:
    """Move what `target` lacks into it, and return the paths that exist with other content.

    The folders of `whole` are those of databases, whose files must not be mixed with another's; nor must git's.
    """
    if not os.path.lexists(target):
        _move(source, target)
        return []
    if not (_is_folder(source) and _is_folder(target)):
        return [] if _is_same(source, target) else [str(target)]
    if source in whole and not _is_part_of(target, source):
        return [] if source.name == ".git" else [str(target)]  # a checkout has its own
    if not any(target.iterdir()):  # as Docker has created it
        os.lchown(target, source.stat().st_uid, source.stat().st_gid)
        shutil.copystat(source, target)
    return [path for child in [*source.iterdir()] for path in _merge(child, target / child.name, whole)]


def _move(source: Path, target: Path) -> None:
    os.chdir(target.parent)
    if Path.cwd() != target.parent:  # the running application must not lead root's write into another mount
        raise HaopError(f"the folder {target.parent.name} has become a symbolic link")
    try:
        source.rename(target.name)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        programs.run(("mv", "--no-clobber", "--no-target-directory", "--", str(source), target.name), timeout=None)


def _is_folder(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def _is_same(first: Path, second: Path) -> bool:
    kinds = {stat.S_IFMT(each.lstat().st_mode) for each in (first, second)}
    if kinds == {stat.S_IFLNK}:
        return first.readlink() == second.readlink()
    return len(kinds) == 1 and (kinds != {stat.S_IFREG} or filecmp.cmp(first, second))


def _is_part_of(present: Path, staged: Path) -> bool:
    """Return whether a folder has nothing else than the staged one, as after an interrupted restore."""
    pairs = ((each, staged / each.name) for each in present.iterdir() if each.name != STAGING)
    return all(
        os.path.lexists(other) and _is_same(one, other) and (not _is_folder(one) or _is_part_of(one, other))
        for one, other in pairs
    )
