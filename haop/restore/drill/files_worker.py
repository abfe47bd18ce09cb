"""Reads a snapshot, and compares it with production's files: the jobs of the sandbox that has restic.

The sandbox has production's mounts, read-only, at the paths that they have in a snapshot. restic takes no lock.
"""

import glob
import hashlib
import json
import os
import random
import stat
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from itertools import chain, zip_longest
from pathlib import Path
from typing import Any

from haop.application.nesting import is_in
from haop.backup.files import mount_table
from haop.backup.files.manifest import ROOT
from haop.backup.files.protocol import REPAIRED, WORK, Check
from haop.backup.files.worker import backend, maintenance
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import FAILED, Restic, as_listed, literal
from haop.backup.store.remote import Store
from haop.core.state.record import converted
from haop.errors import HaopError

JOB_FILE, STORE_VARIABLE = "drill.json", "HAOP_DRILL_STORE"
_SAMPLES = "/dev/shm/samples"  # noqa: S108 - the container's own memory
_SAMPLES_OF_A_MOUNT, _SAMPLE_BYTES, _MOST_TEXT_BYTES, _MOST_NAMES = 20, 32 * 2**20, 2**20, 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Compare:
    """The job that compares. Paths are those of the snapshot."""

    snapshot: str
    began: float  # what has not changed since then must be in the snapshot
    mounts: tuple[str, ...]  # that the sandbox has
    skipped: tuple[str, ...]
    excluded: tuple[tuple[str, str], ...]  # a mount, and a pattern below it
    in_use: tuple[str, ...]  # files and folders of databases, which change without a new time
    compose_files: tuple[str, ...]
    others: tuple[str, ...]  # the mount points of what the containers have, and the snapshot seems to lack
    attachments: tuple[str, ...] = ()  # the IDs of the images' snapshots


@dataclass(slots=True)
class Paths:
    """The number of paths of a kind, and the first of them."""

    count: int = 0
    first: list[str] = field(default_factory=list)

    def add(self, path: str) -> None:
        self.count += 1
        self.first += [path][: _MOST_NAMES - len(self.first)]


@dataclass(slots=True, kw_only=True)
class Compared:
    files: int = 0  # in the snapshot
    sampled: int = 0
    missing: Paths = field(default_factory=Paths)  # older than the snapshot, and not in it
    different: Paths = field(default_factory=Paths)  # older than the snapshot, which has another content
    newer: Paths = field(default_factory=Paths)  # written since the snapshot
    emptied: dict[str, int] = field(default_factory=dict)  # mounts without files, and how many the snapshot has
    compose_files: dict[str, str] = field(default_factory=dict)  # their texts in the snapshot
    attachments: list[str] = field(default_factory=list)  # those of the job that the store has
    uncovered: list[str] = field(default_factory=list)  # those of `others` that have files


@dataclass(frozen=True, slots=True)
class Read:
    damage: str
    bytes: int


class Comparison:
    """Walks production beside restic's listing, which is depth-first. Only the open folders are in memory."""

    def __init__(self, job: Compare) -> None:
        self._job, self.result = job, Compared()
        patterns = (f"{glob.escape(top)}/{pattern}" for top, pattern in job.excluded)
        matches = (glob.iglob(each, recursive=True, include_hidden=True) for each in patterns)  # noqa: PTH207 - it returns text
        self._skipped = {*job.skipped, *(path.rstrip("/") for path in chain.from_iterable(matches))}
        self._open: list[tuple[str, dict[str, str]]] = []  # a folder, and production's entries that were not listed yet
        self._counts, self._unchanged = Counter[str](), Counter[str]()
        self._samples: dict[str, list[tuple[str, int]]] = {each: [] for each in job.mounts}
        self._compose_files: list[str] = []

    def visit(self, node: Mapping[str, Any]) -> None:
        """Compare the next entry of the snapshot with production."""
        path = node["path"]
        while self._open and not is_in(path, self._open[-1][0]):
            self._close_folder()
        if path in self._job.compose_files and node.get("size", 0) <= _MOST_TEXT_BYTES:
            self._compose_files.append(path)
        if not (mount := max((each for each in self._job.mounts if is_in(path, each)), key=len, default=None)):
            return
        folder, _, name = path.rpartition("/")
        is_listed = self._open and self._open[-1][0] == folder
        actual = self._open[-1][1].pop(name, None) if is_listed else path if path == mount else None
        if node["type"] == "file":
            self.result.files += 1
            self._counts[mount] += 1
        with suppress(OSError):  # production has removed it
            if actual:
                self._compare(node, actual, mount)

    def finish(self) -> list[str]:
        """End the walk, and return the files whose contents are to be compared."""
        while self._open:
            self._close_folder()
        self.result.emptied = {each: count for each, count in self._counts.items() if not self._has_files(each)}
        self.result.uncovered = [each for each in self._job.others if not self._covers(each) and self._has_files(each)]
        chosen, room = [], _SAMPLE_BYTES
        for path, length in filter(None, chain.from_iterable(zip_longest(*self._samples.values()))):
            if length <= room:
                chosen.append(path)
                room -= length
        return [*dict.fromkeys((*self._compose_files, *chosen))]

    def compare_content(self, path: str, restored: Path) -> None:
        """Compare a restored file with production's."""
        is_restored = restored.is_file() and not restored.is_symlink()
        if is_restored and path in self._compose_files:
            self.result.compose_files[path] = restored.read_text(encoding="utf-8", errors="replace")
        with suppress(OSError):  # production has removed it
            is_same, status = is_restored and _checksum(path) == _checksum(str(restored)), os.lstat(path)
            self.result.sampled += is_same
            if not is_same and stat.S_ISREG(status.st_mode) and self._is_old(status):
                self.result.different.add(path)

    def _compare(self, node: Mapping[str, Any], path: str, mount: str) -> None:
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode) and node["type"] == "dir":
            names = os.listdir(path)  # noqa: PTH208 - pathlib takes five times as long
            self._open.append((node["path"], {as_listed(each): f"{path}/{each}" for each in names}))
        elif not stat.S_ISREG(status.st_mode):
            return
        elif not self._is_old(status):
            self.result.newer.add(node["path"])
        elif any(is_in(path, each) for each in self._job.in_use):
            return
        elif node["type"] != "file" or node.get("size", 0) != status.st_size:
            self.result.different.add(node["path"])
        elif path == node["path"] and 0 < status.st_size <= _SAMPLE_BYTES:
            self._unchanged[mount] += 1
            index = random.randrange(self._unchanged[mount])  # noqa: S311 - reservoir sampling
            samples = self._samples[mount]
            if len(samples) < _SAMPLES_OF_A_MOUNT:
                samples.append((path, status.st_size))
            elif index < _SAMPLES_OF_A_MOUNT:
                samples[index] = path, status.st_size

    def _close_folder(self) -> None:
        for path in self._open.pop()[1].values():
            with suppress(OSError):  # production has removed it
                if self._has_files(path):
                    (self.result.missing if self._is_old(os.lstat(path)) else self.result.newer).add(as_listed(path))

    def _is_old(self, status: os.stat_result) -> bool:
        return status.st_ctime < self._job.began

    def _has_files(self, top: str) -> bool:
        return next(self._files(top), None) is not None

    def _files(self, top: str) -> Iterator[str]:
        pending = [top]
        while pending:
            if (path := pending.pop()) not in self._skipped:
                with suppress(OSError):  # production has removed it
                    mode = os.lstat(path).st_mode
                    pending += [f"{path}/{each}" for each in os.listdir(path)] if stat.S_ISDIR(mode) else []  # noqa: PTH208 - as above
                    if stat.S_ISREG(mode):
                        yield path

    def _covers(self, mount_point: str) -> bool:
        """Return whether a symbolic link has led Docker to a part of a mount that the snapshot has."""
        paths = (each for each in mount_table.paths_of(os.getpid(), mount_point) if is_in(each, ROOT))
        return any(not any(is_in(path, each) for each in self._skipped) for path in paths)


def _checksum(path: str) -> bytes:
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def compare(repositories: Repositories, job: Compare) -> Compared:
    """List the snapshot beside production's files, then restore a sample, and compare its checksums."""
    restic, comparison = repositories.holding(job.snapshot), Comparison(job)
    restic.walk(job.snapshot, comparison.visit)
    if chosen := comparison.finish():
        included = (f"--include={literal(each)}" for each in chosen)
        restic.run("restore", job.snapshot, f"--target={_SAMPLES}", *included, accepted=[FAILED])
    for path in chosen:
        comparison.compare_content(path, Path(_SAMPLES + path))
    whole = {stored.id for stored in restic.snapshots() if REPAIRED not in stored.tags}
    comparison.result.attachments = [attachment for attachment in job.attachments if attachment in whole]
    return comparison.result


def read(repositories: Repositories, snapshot: str) -> Read:
    """Read and verify all data of the repository with that snapshot, and keep none. A later one may still be empty."""
    # Without a lock, a snapshot or a prune at the same time can look like damage, or like a failure.
    restic, job, is_suspect = repositories.holding(snapshot), Check(reads_all=True), True
    with suppress(HaopError):  # The second check reports a failure that lasts.
        is_suspect = bool(maintenance.find_damage(restic, job))
    if is_suspect and (damage := maintenance.find_damage(restic, job)):
        return Read(damage, 0)
    return Read("", sum(each["total_size"] for each in restic.run("stats", "--mode=raw-data").documents[-1:]))


def main() -> None:
    request = json.loads(Path(WORK, JOB_FILE).read_bytes())
    try:
        found = backend.connect(converted(json.loads(os.environ.pop(STORE_VARIABLE)), Store), writes=False)
        options = found.options if request["has_room"] else (*found.options, "--no-cache")
        opened = Repositories(Restic(replace(found, options=options), lambda _: None))
        job = request["job"]
        result = compare(opened, converted(job, Compare)) if job else read(opened, request["snapshot"])
    except (HaopError, OSError) as error:
        sys.exit(str(error))
    sys.stdout.write(json.dumps(asdict(result)))


if __name__ == "__main__":
    main()
