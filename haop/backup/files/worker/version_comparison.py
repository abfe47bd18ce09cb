"""Compares the present files with those of the application's earlier version.

Code, data and databases differ in the snapshot from which they come, and in what becomes of later files:

- Code goes back exactly, so a file that the deployment has added is removed.
- An upload goes back only if it was changed or deleted since, and a later one stays.
- Any other file is code if the deployment has changed it.
- The files of a database go back as a whole.
"""

import glob
import os
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import Enum, auto
from pathlib import Path, PurePosixPath
from typing import Any

from haop.application.mount_names import COMPOSE_FOLDER
from haop.application.nesting import is_in
from haop.backup.files.file_kinds import is_code, is_read_by_compose
from haop.backup.files.manifest import Mount, outermost, snapshot_path
from haop.backup.files.protocol import STAGING, WORK, CompareVersion, Differences, Snapshot
from haop.backup.files.worker.inventory import SQLITE_JOURNALS
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import FAILED, as_listed

_STAYING, _CONFIG = {".git", STAGING}, "haop.toml"
_UPLOADS = re.compile(r"(^|/)(media|uploads?|storage)/")
_SETTINGS = re.compile(r"\.(conf|css|html|ini|json|toml|ya?ml)$")
_GO_MODES = {1 << 23: stat.S_ISUID, 1 << 22: stat.S_ISGID, 1 << 20: stat.S_ISVTX}


class Role(Enum):
    CODE = auto()
    EITHER = auto()  # A setting or a note, say. It is code if it was changed with the deployment's checkout.
    DATA = auto()


@dataclass(frozen=True, slots=True)
class Candidate:
    """A file or link of a snapshot that may differ from the present one."""

    snapshot: str
    role: Role
    is_missing: bool
    looks_changed: bool  # Its size or its time differs. Only a download shows any other difference.


@dataclass(slots=True)
class Comparison:
    """One pass over the snapshots and the present files."""

    job: CompareVersion
    candidates: dict[str, Candidate] = field(default_factory=dict)
    folders: dict[str, tuple[int, int, int]] = field(default_factory=dict)  # Missing, or with another owner or mode.
    new_code: list[str] = field(default_factory=list)
    databases: list[str] = field(default_factory=list)
    _listed: set[str] = field(default_factory=set)  # the code, and its folders
    _skipped: set[str] = field(default_factory=set)
    _tracked: set[str] = field(default_factory=set)
    _mounts: list[Mount] = field(default_factory=list)  # the innermost first

    def run(self, repositories: Repositories) -> None:
        job = self.job
        matches = (glob.iglob(pattern, recursive=True, include_hidden=True) for pattern in job.skipped)  # noqa: PTH207 - it returns text
        closed = {path.rstrip("/") for paths in matches for path in paths}
        whole = {path: paths for path, paths in database_files(job).items() if path not in closed}
        self._skipped = closed.union(*whole.values())
        self._tracked = {*job.tracked}
        self._mounts = sorted(job.manifest.mounts, key=lambda mount: -len(mount.path))
        for snapshot in {source.id: source for source in (job.data, job.code, job.folder)}.values():
            self._read(repositories, snapshot)
        above_closed = {str(parent) for path in closed for parent in PurePosixPath(path).parents}
        self.folders = {path: owner for path, owner in self.folders.items() if path not in above_closed}
        self.new_code = sorted({*self._new_code()})
        if not job.only_code:
            dumped_at = min([job.data.began, *(dump.at for dump in job.manifest.dumps.values())])
            self.databases = [path for path, paths in whole.items() if _has_changed(paths, dumped_at)]

    def differences(self, candidates: Mapping[str, Candidate]) -> Differences:
        """Return the differences if these are the candidates that differ."""
        data = {path: candidate.is_missing for path, candidate in candidates.items() if candidate.role is Role.DATA}
        return Differences(
            code=tuple(sorted(candidates.keys() - data.keys())),
            new_code=tuple(map(as_listed, self.new_code)),
            changed=tuple(sorted(path for path, is_missing in data.items() if not is_missing)),
            deleted=tuple(sorted(path for path, is_missing in data.items() if is_missing)),
            databases=tuple(self.databases),
        )

    def is_listed(self, path: str) -> bool:
        """Return whether the earlier version had this file of code, or this folder."""
        return as_listed(path) in self._listed

    def _read(self, repositories: Repositories, snapshot: Snapshot) -> None:
        skipped_folder = "-"  # restic lists depth-first.

        def visit(node: Mapping[str, Any]) -> None:
            nonlocal skipped_folder
            path = node["path"]
            if is_in(path, skipped_folder) or not (mount := self._mount_of(path)):
                return
            if path in self._skipped or node["name"] in _STAYING:
                skipped_folder = path
            elif node["type"] == "dir":
                self._compare_folder(node, mount, snapshot)
            elif node["type"] in {"file", "symlink"}:
                self._compare_file(node, mount, snapshot)

        repositories.holding(snapshot.id).walk(snapshot.id, visit)

    def _compare_folder(self, node: Mapping[str, Any], mount: Mount, snapshot: Snapshot) -> None:
        self._listed.add(path := node["path"])
        if (self.job.only_code and mount.is_data) or "\ufffd" in path:
            return
        mode = node["mode"] & 0o777 | sum(bit for flag, bit in _GO_MODES.items() if node["mode"] & flag)
        wanted, present = (node["uid"], node["gid"], mode), _status(path)
        if not present or (
            snapshot == self.job.data
            and present.st_ctime >= self.job.until
            and (present.st_uid, present.st_gid, stat.S_IMODE(present.st_mode)) != wanted
        ):
            self.folders.setdefault(path, wanted)

    def _compare_file(self, node: Mapping[str, Any], mount: Mount, snapshot: Snapshot) -> None:
        job, path = self.job, node["path"]
        role, present = self._role(path, mount), _status(path)
        if role is Role.EITHER:
            is_later = present.st_ctime >= job.checkout_until if present else snapshot != job.code
            if is_later and mount.path not in job.mounted:
                return
            role = Role.DATA if is_later else role
        if self._source(role, path, mount) != snapshot or (job.only_code and role is Role.DATA):
            return
        if role is not Role.DATA:
            self._listed.add(path)
        if not present:
            # The present file of a name that is no UTF-8 is found only after the download.
            self.candidates.setdefault(path, Candidate(snapshot.id, role, "\ufffd" not in path, "\ufffd" not in path))
            return
        has_same_time = abs(present.st_mtime - datetime.fromisoformat(node["mtime"]).timestamp()) < 1e-3
        looks_changed = not has_same_time or (node["type"] == "file" and node.get("size", 0) != present.st_size)
        if role is Role.DATA:
            is_of_earlier_version = not has_same_time and snapshot.began <= present.st_mtime < job.until
            may_differ = present.st_ctime >= job.until and not is_of_earlier_version
        else:
            may_differ = looks_changed or present.st_ctime >= snapshot.began
        if may_differ:
            self.candidates[path] = Candidate(snapshot.id, role, is_missing=False, looks_changed=looks_changed)

    def _mount_of(self, path: str) -> Mount | None:
        return next((mount for mount in self._mounts if is_in(path, mount.path)), None)

    def _role(self, path: str, mount: Mount) -> Role:
        relative, is_written = path.removeprefix(f"{mount.path}/"), mount.path in self.job.written
        if path in self._tracked or self._is_for_compose(path, mount):
            return Role.CODE
        if mount.is_file:
            return Role.EITHER
        if mount.is_data or (is_written and _UPLOADS.search(relative)):
            return Role.DATA
        is_program = is_code(relative.removesuffix(".sql"))  # Outside the folders of a program, that is rather a dump.
        if is_program and not (self._tracked and is_in(path, snapshot_path(self.job.manifest.folder))):
            return Role.CODE
        return Role.DATA if is_written and not (is_program or _SETTINGS.search(relative)) else Role.EITHER

    def _is_for_compose(self, path: str, mount: Mount) -> bool:
        if mount.is_file:
            return mount.path not in self.job.mounted
        return mount.name == COMPOSE_FOLDER and is_read_by_compose(path.removeprefix(f"{mount.path}/"))

    def _source(self, role: Role, path: str, mount: Mount) -> Snapshot:
        if role is Role.DATA:
            return self.job.data
        is_unmounted_code = role is Role.CODE and mount.path not in self.job.mounted
        return self.job.folder if is_unmounted_code or self._is_for_compose(path, mount) else self.job.code

    def _new_code(self) -> Iterator[str]:
        """Yield the code that the earlier version lacks. A script that came at another time is the owner's own."""
        pending = [mount.path for mount in self._mounts if not (mount.is_data or mount.is_file)]
        data, files = {mount.path for mount in self._mounts if mount.is_data}, [*self._tracked]
        while pending:
            if not ((present := _status(path := pending.pop())) and stat.S_ISDIR(present.st_mode)):
                files.append(path)
            elif not _status(f"{path}/{_CONFIG}"):  # An earlier release may have a copy of haop's folder.
                inner = (f"{path}/{name}" for name in os.listdir(path) if name not in _STAYING)  # noqa: PTH208 - pathlib takes five times as long
                pending += [child for child in inner if child not in self._skipped and child not in data]
        for path in files:
            mount, present = self._mount_of(path), _status(path)
            if not (mount and present and (stat.S_ISREG(present.st_mode) or stat.S_ISLNK(present.st_mode))):
                continue
            is_deployed = path in self._tracked or self.job.checkout_since <= present.st_ctime < self.job.checkout_until
            is_deployed |= self._is_for_compose(path, mount) and present.st_ctime < self.job.checkout_until
            is_new = is_deployed and self._role(path, mount) is Role.CODE and not self.is_listed(path)
            if is_new and self._skipped.isdisjoint((path, *map(str, PurePosixPath(path).parents))):
                yield path


def compare(repositories: Repositories, job: CompareVersion) -> Differences:
    """Return the files whose size or time differs, and the wanted texts. Nothing is downloaded but those."""
    comparison, texts, file = Comparison(job), {}, Path(WORK, "text")
    comparison.run(repositories)
    for path in filter(comparison.is_listed, job.texts):
        dump = ("dump", job.folder.id, path, f"--target={file}")
        if not repositories.holding(job.folder.id).run(*dump, accepted=[FAILED]).code:  # It may be a link.
            texts[path] = file.read_text(encoding="utf-8", errors="replace")
    changed = {path: candidate for path, candidate in comparison.candidates.items() if candidate.looks_changed}
    return replace(comparison.differences(changed), texts=texts)


def database_files(job: CompareVersion) -> dict[str, list[str]]:
    """Return the paths that go back together, by the folder of their server or by their SQLite file."""
    manifest = job.manifest
    whole = {path: [path] for path in (*manifest.database_paths, *job.of_servers)}
    for dump in manifest.dumps.values():
        # Redis may share its folder with the application.
        redis_files = [f"{dump.top}/{name}" for name in (dump.rdb_file, *dump.live)]
        whole = {path: paths for path, paths in whole.items() if not is_in(path, dump.folder) and path != dump.top}
        whole[dump.folder] = redis_files if dump.rdb_file else [dump.folder]
    for path in whole.keys() & {*manifest.sqlite_files}:
        whole[path] += [path + suffix for suffix in SQLITE_JOURNALS]
    folders = [path for path, paths in whole.items() if paths == [path]]
    own = {mount.path for mount in outermost(manifest.mounts) if mount.name == COMPOSE_FOLDER}
    return {
        path: paths
        for path, paths in whole.items()
        if own.isdisjoint(paths) and not any(path != folder and is_in(path, folder) for folder in {*folders} - own)
    }


def _has_changed(paths: list[str], since: float) -> bool:
    statuses = [_status(path) for path in paths if not path.endswith("-shm")]  # A reader changes that file too.
    if not any(statuses) or any(status and status.st_ctime >= since for status in statuses):
        return True
    inner = (f"{folder}/{name}" for path in paths for folder, _, names in os.walk(path) for name in (".", *names))
    return any((status := _status(path)) and status.st_ctime >= since for path in inner)


def _status(path: str) -> os.stat_result | None:
    with suppress(FileNotFoundError, NotADirectoryError):
        return os.lstat(path)
    return None
