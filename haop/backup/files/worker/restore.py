"""Downloads each mount into a staging folder on its own disk, and then moves the files that are missing into place.

So an interrupted restore leaves no half file, which the next one would have to keep.
"""

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath

from haop.application.mount_names import COMPOSE_FOLDER
from haop.application.nesting import is_in
from haop.backup.files.file_kinds import is_code, is_read_by_compose, may_be_recovery_file
from haop.backup.files.manifest import sqlite_copy_path
from haop.backup.files.protocol import (
    STAGING,
    WORK,
    Placement,
    ReadManifest,
    Refill,
    Restore,
    RestoredFiles,
)
from haop.backup.files.worker import additions
from haop.backup.files.worker.inventory import SQLITE_JOURNALS
from haop.backup.files.worker.listing import read_manifest
from haop.backup.files.worker.merging import has_files, is_folder, merge
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import literal
from haop.backup.files.worker.swap import STAGED, staging_for
from haop.errors import HaopError
from haop.system import programs

# SELinux labels belong to a machine's policy, and the other attributes of the kernel need more rights.
XATTRS = ("--include-xattr=user.*", "--include-xattr=system.*", "--include-xattr=security.capability")


def run(repositories: Repositories, job: Restore) -> RestoredFiles:
    """Restore each placement, and flush the files to their disks."""
    result, uploads = RestoredFiles(), []
    if job.following:
        uploads = additions.new_paths(repositories, job, read_manifest(repositories, ReadManifest(job.following)))
    stagings = {staging_for(Path(each.folder), each.only) for each in job.placements}
    attempt = f"{job.snapshot[:8]}-{job.until if job.following else 0}"
    mounts = [
        MountRestore(repositories, job, each, f"{attempt}/{number}") for number, each in enumerate(job.placements)
    ]
    keeps_downloads = job.is_resumable
    try:
        for staging in stagings:
            _prepare_staging(staging, attempt if job.is_resumable else None)
        found = [each for each in mounts if each.download(uploads, result)]
        keeps_downloads, result.found = False, bool(found)
        for mount in found:
            mount.install(result)
        keeps_downloads = job.stages_only and result.found
    finally:
        os.chdir(WORK)
        for staging in () if keeps_downloads else stagings:
            shutil.rmtree(staging, ignore_errors=True)
    programs.run(("sync", "--file-system", *(each.folder for each in job.placements)), timeout=None)
    return result


def _prepare_staging(staging: Path, attempt: str | None) -> None:
    """Create the folder for downloads. Those of the same attempt stay, and restic verifies them."""
    if not (attempt and (staging / attempt).is_dir() and is_folder(staging) and staging.stat().st_uid == 0):
        shutil.rmtree(staging, ignore_errors=True)
        staging.mkdir(mode=0o700)


class MountRestore:
    def __init__(self, repositories: Repositories, job: Restore, placement: Placement, subfolder: str) -> None:
        self._repositories, self._job, self._placement = repositories, job, placement
        self._shared_staging = staging_for(Path(placement.folder), placement.only)
        self._staging, self._path = self._shared_staging / subfolder, PurePosixPath(placement.path)
        self._wanted = self._path / placement.only

    @property
    def _journals(self) -> tuple[str, ...]:
        """The suffixes of the files that belong to the wanted one: SQLite applies any journal that it finds."""
        is_file = self.staged("files", self._wanted).is_file()
        return SQLITE_JOURNALS if is_file and self._job.manifest.has_database_at(str(self._wanted)) else ()

    def download(self, uploads: Sequence[str], result: RestoredFiles) -> bool:
        """Fill the staging folder, and return whether the snapshots have the wanted path."""
        job = self._job
        (self._staging / "files").mkdir(parents=True, exist_ok=True)
        refills = [each for each in job.refills if PurePosixPath(each.path).is_relative_to(self._path)]
        if not (job.only_additions or any(each.is_gone for each in refills)):
            pattern = literal(f"/{self._wanted.relative_to(self._path.parent)}")
            self._download(job.snapshot, str(self._path), "files", f"--include={pattern}")
            if self._journals and str(self._wanted) not in job.manifest.sqlite_files:  # it has no consistent copy
                includes = (f"--include={pattern}{suffix}" for suffix in self._journals)
                self._download(job.snapshot, str(self._path), "files", *includes)
            self._install_sqlite_copies(pattern)
            self._install_dumps()
        self._add_uploads([each for each in uploads if PurePosixPath(each).is_relative_to(self._wanted)])
        for number, refill in enumerate(refills):
            try:
                self._refill(refill, f"full-{number}", result)
            except HaopError as error:  # damage to an old snapshot must not cost all other files
                result.unfilled[refill.path] = error.message
        for path in (self.staged("files", self._path / each) for each in self._placement.closed):
            if os.path.lexists(path) and path.parent.resolve() == path.parent:  # the data directory has moved since
                shutil.rmtree(path) if is_folder(path) else path.unlink()
        return os.path.lexists(self.staged("files", self._wanted))

    def install(self, result: RestoredFiles) -> None:
        """Move the staged files that are missing into place, or leave all of them for a swap."""
        placement, job = self._placement, self._job
        top, wanted = self.staged("files", self._path), self.staged("files", self._wanted)
        if (job.manifest.user, job.manifest.group) != (job.user, job.group):
            self._give_to_operator(top)
        result.is_folder = is_folder(wanted)
        result.files += sum(len(files) for _, _, files in os.walk(wanted)) if result.is_folder else 1
        target = Path(placement.folder, placement.file_name)
        if job.stages_only:
            (staged := self._shared_staging / STAGED / placement.file_name).parent.mkdir(exist_ok=True)
            top.rename(staged)
            return
        if placement.only and self._is_taken(target / placement.only, is_for_folder=result.is_folder):
            for suffix in ("", *self._journals):
                with suppress(FileNotFoundError):
                    Path(f"{wanted}{suffix}").rename(wanted.with_name(placement.other_name + suffix))
            result.has_other_name = True
        if not placement.file_name:
            self._restore_attributes(top, target)
        whole = set[Path]()
        if not (placement.only or job.only_additions):
            inner = (each for each in job.manifest.database_paths if PurePosixPath(each).is_relative_to(self._path))
            whole = {self.staged("files", each) for each in inner} | {top / ".git"}
            result.kept += self._additional_code(top, target)
        result.kept += merge(top, target, whole)

    def _refill(self, refill: Refill, part: str, result: RestoredFiles) -> None:
        """Stage an emptied mount from its last full snapshot, with the files that only the later snapshot has.

        An application that starts on an empty volume writes new keys and databases, under the names of the lost ones.
        """
        job = replace(self._job, snapshot=refill.snapshot, manifest=refill.manifest, following=None, refills=())
        placement = Placement(path=refill.source, folder=self._placement.folder)
        earlier = MountRestore(self._repositories, job, placement, str(self._staging / part))
        full, later = earlier.staged("files", refill.source), self.staged("files", refill.path)
        if not earlier.download((), result) or later.parent.resolve() != later.parent:
            raise HaopError("its path is missing, or leads through a symbolic link")
        if os.path.lexists(later):
            inner = (each for each in self._job.manifest.database_paths if is_in(each, refill.path))
            databases = {self.staged("files", each) for each in inner}
            for database in (each for each in databases if os.path.lexists(full / each.relative_to(later))):
                for suffix in SQLITE_JOURNALS if database.is_file() else ():
                    Path(f"{database}{suffix}").unlink(missing_ok=True)
            clashes = merge(later, full, databases)
            result.outdated += [str(refill.path / Path(path).relative_to(full)) for path in clashes]
            shutil.rmtree(later) if is_folder(later) else later.unlink()
        later.parent.mkdir(parents=True, exist_ok=True)
        full.rename(later)

    def _is_taken(self, path: Path, *, is_for_folder: bool) -> bool:
        if is_for_folder:  # Docker creates an empty folder for a mount that is gone
            return os.path.lexists(path) and has_files(path, [self._shared_staging])
        return any(os.path.lexists(f"{path}{suffix}") for suffix in ("", *self._journals))

    def _additional_code(self, top: Path, target: Path) -> Iterator[str]:
        """Yield the code in the snapshot's folders that the snapshot lacks, such as a later migration."""
        for folder, folders, files in os.walk(target):
            staged = top / Path(folder).relative_to(target)
            folders[:] = [each for each in folders if each not in {".git", "__pycache__"} and (staged / each).is_dir()]
            if staged != top or self._job.manifest.mount_of(str(self._path)).name != COMPOSE_FOLDER:
                yield from (
                    f"{folder}/{each}" for each in files if is_code(each) and not os.path.lexists(staged / each)
                )

    def staged(self, part: str, path: PurePosixPath | str) -> Path:
        """Return where a path of the snapshot is downloaded. The part "files" has what gets installed."""
        return self._staging / part / PurePosixPath(path).relative_to(self._path.parent)

    def _download(self, snapshot: str, path: str, part: str, *selection: str) -> None:
        """Restore from the folder above the mount, because restic gives its target no owner and no mode."""
        source, target = f"{snapshot}:{PurePosixPath(path).parent}", f"--target={self._staging / part}"
        restic = self._repositories.holding(snapshot)
        restic.run("restore", source, target, *selection, "--sparse", *XATTRS, fills=self._staging)

    def _install_sqlite_copies(self, pattern: str) -> None:
        """Put the consistent copy in place of each SQLite file that was in use; any other keeps its exact bytes."""
        paths = [each for each in self._job.manifest.sqlite_files if PurePosixPath(each).is_relative_to(self._wanted)]
        holders = {path: self._job.manifest.earlier_copies.get(path, self._job.snapshot) for path in paths}
        for snapshot in {*holders.values()}:
            self._download(snapshot, sqlite_copy_path(str(self._path)), f"sqlite-{snapshot}", f"--include={pattern}")
        for path, snapshot in holders.items():
            plain, copy = self.staged("files", path), self.staged(f"sqlite-{snapshot}", path)
            journals = [each for suffix in SQLITE_JOURNALS if (each := Path(f"{plain}{suffix}")).is_file()]
            if plain.resolve() != plain or not plain.is_file() or not copy.is_file():
                continue
            if journals or not _has_same_pages(plain, copy):
                shutil.copystat(plain, copy)
                copy.replace(plain)
                for journal in journals:
                    journal.unlink()

    def _install_dumps(self) -> None:
        """Stage the files of each server that has loaded its dump. Redis takes its RDB file as its append-only file."""
        for service, dump in self._job.manifest.dumps.items():
            if not PurePosixPath(dump.folder).is_relative_to(self._path):
                continue
            top, folder = self.staged("files", dump.top), self.staged("files", dump.folder)
            if not folder.is_dir() or folder.resolve() != folder:
                continue
            if dump.rdb_file and (top / dump.rdb_file).is_file():
                _copy(str(top / dump.rdb_file), top / dump.live[0])
            elif service in self._job.loaded:
                inner = PurePosixPath(dump.folder).relative_to(PurePosixPath(dump.top, dump.subpath))
                _copy(f"{self._job.loaded[service]}/{inner}/.", folder)

    def _add_uploads(self, paths: Sequence[str]) -> None:
        if not (paths and self._job.following):
            return
        file, top = Path(WORK, "patterns"), self.staged("uploads", self._path)
        file.write_text(additions.patterns([each.removeprefix(str(self._path.parent)) for each in paths]), "utf-8")
        self._download(self._job.following, str(self._path), "uploads", f"--include-file={file}")
        additions.keep_only(top, {str(self.staged("uploads", each)) for each in paths}, self._job.until)
        if top.is_dir() and any(top.iterdir()):
            merge(top, self.staged("files", self._path), ())

    def _give_to_operator(self, top: Path) -> None:
        """Give the former operator's files to this one, except in a mount whose service runs as that user."""
        job, old = self._job, self._job.manifest
        below = (f"{folder}/{name}" for folder, folders, files in os.walk(top) for name in (*folders, *files))
        for path in (str(top), *below):
            if (status := os.lstat(path)).st_uid == old.user:
                mount = old.mount_of(self._placement.path + path.removeprefix(str(top)))
                # Compose must be able to read its files, which root always can.
                is_needed = job.user and is_read_by_compose(path.removeprefix(f"{top}/"))
                is_unused = mount.location.startswith("/") and old.user not in mount.users
                owner = job.user, job.group if status.st_gid == old.group else status.st_gid
                # Even a change to the same owner clears a file's capabilities and setuid bit.
                if (is_unused or (mount.name == COMPOSE_FOLDER and is_needed)) and owner != (
                    status.st_uid,
                    status.st_gid,
                ):
                    os.lchown(path, *owner)

    def _restore_attributes(self, top: Path, target: Path) -> None:
        """Give an empty folder the mount's owner, mode and ACL. The Compose folder stays the operator's."""
        if not has_files(
            target, [each for each in target.iterdir() if each.name == STAGING or may_be_recovery_file(each.name)]
        ):
            status, job = top.stat(), self._job
            is_compose_folder = job.manifest.mount_of(self._placement.path).name == COMPOSE_FOLDER
            os.chown(target, job.user if is_compose_folder and job.user else status.st_uid, status.st_gid)
            shutil.copystat(top, target)


def _copy(source: str, target: Path) -> None:
    """Copy what the target lacks. So the snapshot's settings win over those of a new server."""
    programs.run(
        ("cp", "--archive", "--no-preserve=xattr", "--update=none", "--no-target-directory", "--", source, str(target)),
        timeout=None,
    )


def _has_same_pages(first: Path, second: Path) -> bool:
    """Return whether two SQLite files differ at most in their headers, whose counters a backup changes."""
    with first.open("rb") as one, second.open("rb") as other:
        one.seek(100)
        other.seek(100)
        while (chunk := one.read(2**20)) == other.read(2**20):
            if not chunk:
                return True
    return False
