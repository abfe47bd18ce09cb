"""Runs the jobs that are due. The status has all that decides, so any process may call this at any time."""

import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

from haop.backup.files import pause, retention
from haop.backup.files.records import Status
from haop.backup.files.task import DAY, INCOMPLETE, PRUNE, SNAPSHOT, TEST, Retained, Task, versions, wal_position
from haop.core.cluster import Cluster
from haop.core.state.records import pairing
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_LOOK_SECONDS, _RETRY_SECONDS = 30.0, 300.0


def supervise(cluster: Cluster, until: threading.Event) -> None:
    """Run the schedule until the event is set. A thread of the guard."""
    while not until.wait(scaled(_LOOK_SECONDS)):
        stage = pairing.stage_of(cluster.project.records)
        if (stage is None or stage.claims_writes) and (task := Task.of(cluster)):
            run_due_jobs(
                task,
                lambda: wal_position(cluster),
                partial(pause.is_paused, cluster),
                partial(retention.of_cluster, cluster),
            )


def run_due_jobs(
    task: Task, position: Callable[[], str], is_paused: Callable[[], bool] = bool, retained: Retained = tuple
) -> None:
    """Look for new mounts, and run each job that is due. A failure is logged, and is in the status."""
    if task.status.members and task.status.read().machine != task.selection.machine:
        return  # while this machine was off, another has taken over, or the backup was turned off
    containers = task.containers()
    task.status.update(lambda status: replace(status, new_mounts=task.new_mounts(status, containers)))
    due = due_jobs(task, task.status.read(), versions(containers), time.time())
    if not due or task.repository.is_busy() or is_paused():
        return
    if SNAPSHOT in due:
        with tolerated("the application's files were not backed up"):
            task.take_snapshot(position, _ignore)
    if PRUNE in due and task.archive.files_seconds > DAY:
        with tolerated("the snapshots of the application's files were not listed"):
            task.inspect(_ignore)
    if PRUNE in due:
        with tolerated("expired snapshots of the application's files were not removed"):
            task.prune(retained, _ignore)
    if TEST in due:
        with tolerated("the snapshots of the application's files were not tested"):
            task.check(_ignore, reads_all=False)


def due_jobs(task: Task, status: Status, deployed: Mapping[str, str], now: float) -> set[str]:
    """Return the jobs that are due. Pure.

    A deployment makes a snapshot due: its migration is in the WAL at once, and a restore must start the new version.
    """

    def has_passed(seconds: float, since: float) -> bool:
        return not 0 <= now - since < seconds  # the clock may have been set back

    archive = task.archive
    has_changed = status.selection != task.digest or not deployed.items() <= status.versions.items()
    conditions = {
        SNAPSHOT: has_changed or has_passed(archive.files_seconds, status.taken_at),
        PRUNE: status.taken_at and has_passed(DAY, status.pruned_at),
        TEST: status.taken_at and archive.try_seconds and has_passed(archive.try_seconds, status.checked_at),
    }
    due, failed = {job for job, is_due in conditions.items() if is_due}, status.problems.keys() - {INCOMPLETE}
    delay = min(scaled(_RETRY_SECONDS), archive.files_seconds)
    return due | failed if has_passed(delay, status.attempted_at) else due - failed


def _ignore(_progress: str) -> None:
    pass
