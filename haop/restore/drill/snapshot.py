"""The drill's steps for the snapshot of a stack's files: it is read, compared with production, and its dumps loaded."""

import time
from dataclasses import dataclass, replace

from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.errors import HaopError
from haop.restore.checks import room
from haop.restore.drill import files
from haop.restore.drill.records import OffsiteReport
from haop.restore.drill.scratch import Halted, NoRoom, Scratch
from haop.restore.machine.emptied_mounts import StoredFiles
from haop.system.progress import Progress

_CACHE_BYTES = 2**30  # for restic's cache, which has no content of any file
_DEPLOYMENT_SECONDS = 300


@dataclass(frozen=True, slots=True)
class SnapshotCheck:
    """Adds to a report what the snapshot that a lost machine would get is worth."""

    report: OffsiteReport
    scratch: Scratch
    chosen: StoredFiles
    status: StatusStore
    progress: Progress

    def run(self, task: Task | None, disk: tuple[int, int], *, is_scheduled: bool) -> None:
        """Read the snapshot's data, and with a task compare it with production. `disk` has free and total bytes."""
        free, reserve = disk[0], room.reserve(disk[1])
        self.report.snapshot_age_seconds = max(0.0, time.time() - self.chosen.chosen.snapshot.began)
        try:
            self._read(task, reserve if free > reserve + _CACHE_BYTES else 0, is_scheduled=is_scheduled)
        except NoRoom:
            self._read(task, 0, is_scheduled=is_scheduled)
        if task and self.chosen.manifest.dumps:
            self._load_dumps(free - reserve)

    def _load_dumps(self, free: int) -> None:
        try:
            with self.progress.step("load the dumps") as report:
                for problem in files.load_dumps(self.scratch, self.chosen, free, report):
                    self.report.problems += (problem,)
        except NoRoom as error:
            self.report.method, self.report.caveat = "stream", f"{error}, so it was only verified as a stream"

    def _read(self, task: Task | None, reserve: int, *, is_scheduled: bool) -> None:
        report, began = self.report, time.monotonic()
        with self.progress.step("read the application's files"):
            read = files.read(self.scratch, self.chosen, reserve)
        if read.damage:  # only then does `haop backup --full` repair them
            self.status.update(lambda status: replace(status, damage=read.damage))
            raise HaopError(f"their snapshots are damaged: {read.damage}")
        read_at = time.monotonic()
        if task:
            with self.progress.step("compare the snapshot with the containers"):
                outcome = files.compare(self.scratch, self.chosen, task, reserve)
            if is_scheduled and outcome.problems and self._is_being_deployed(task):
                raise Halted("the application is being deployed")
            report.files, report.sampled_files = outcome.files, outcome.sampled
            report.problems += outcome.problems
            report.lacks += outcome.lacks
        report.read_bytes += read.bytes
        if report.restore_seconds is not None and report.check_seconds is not None:
            report.restore_seconds += read_at - began
            report.check_seconds += time.monotonic() - read_at

    def _is_being_deployed(self, task: Task) -> bool:
        """Return whether the snapshot lacks a container that is so new that its own snapshot may still be under way."""
        later = files.created_since(self.chosen.manifest, task.containers())
        return any(0 <= time.time() - container["Created"] < _DEPLOYMENT_SECONDS for container in later)
