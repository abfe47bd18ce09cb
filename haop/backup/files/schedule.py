"""Runs the jobs that are due. The status has all that decides, so any process may call this at any time."""

import time
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace

from haop.application.stack import Listed
from haop.backup import queue
from haop.backup.files import changes
from haop.backup.files.database_backups import DatabaseBackups, have_other_data
from haop.backup.files.records import Status
from haop.backup.files.retention import DAY
from haop.backup.files.status import StatusStore
from haop.backup.files.task import INCOMPLETE, PRUNE, SNAPSHOT, TEST, Task, versions
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_RETRY_SECONDS = 300.0
_LOOK_SECONDS = (
    180.0  # With the pause between two calls and the snapshot itself, an upload is stored within five minutes.
)
_USUAL_SECONDS = 3600.0
_LARGE_SECONDS = 60.0  # A stack whose last snapshot took longer waits in the machine's queue.


def run_due_jobs(task: Task, databases: Sequence[DatabaseBackups], listed: Sequence[Listed] = ()) -> None:
    """Look for new mounts, and run each job that is due. A failure is logged, and is in the status.

    `listed` are the stack's containers, the oldest first, if the caller has just listed them.
    """
    if task.status.members and task.status.read().machine != task.selection.machine:
        return  # While this machine was off, another one has taken over, or the backup was turned off.
    containers = listed or task.containers()
    task.status.update(lambda status: replace(status, new_mounts=task.new_mounts(status, containers)))
    status, now = task.status.read(), time.time()
    if due_jobs(task, status, versions(containers), now) or is_look_due(task, status, now) or status.is_paused:
        with task.turn() as is_free:
            if is_free:
                _run(task, databases, containers)


def _run(task: Task, databases: Sequence[DatabaseBackups], containers: Sequence[Listed]) -> None:
    status, deployed = task.status.read(), versions(containers)
    due = due_jobs(task, status, deployed, time.time())
    with (
        queue.turn()
        if SNAPSHOT in due and may_wait(task, status, deployed, time.time())
        else nullcontext(enter_result=True) as is_free
    ):
        _run_jobs(task, databases, due if is_free else due - {SNAPSHOT})


def _run_jobs(task: Task, databases: Sequence[DatabaseBackups], due: set[str]) -> None:
    is_interim = SNAPSHOT not in due and is_look_due(task, task.status.read(), time.time()) and _has_changes(task)
    was_provisional = task.status.read().is_paused
    if not (due or is_interim or was_provisional) or task.repository.is_busy():
        return
    if have_other_data(databases):
        due.discard(PRUNE)
    elif was_provisional:  # No provisional snapshot is the latest of the data that the owner has chosen.
        due.add(SNAPSHOT)
    if SNAPSHOT in due or is_interim:
        with tolerated("the application's files were not backed up"):
            task.take_snapshot(databases, _ignore, is_interim=SNAPSHOT not in due)
    if PRUNE in due and task.archive.files_seconds > DAY:
        with tolerated("the snapshots of the application's files were not listed"):
            task.inspect(_ignore)
    if PRUNE in due:
        with tolerated("expired snapshots of the application's files were not removed"):
            task.prune(databases, _ignore)
    if TEST in due:
        with tolerated("the snapshots of the application's files were not tested"):
            task.check(_ignore, reads_all=False)


def stand_by(store: StatusStore) -> None:
    """Record that another machine takes the snapshots now. This one takes over from it at its next snapshot."""
    status = store.read()
    if status.snapshot and not status.has_stood_by:
        store.update(lambda old: replace(old, has_stood_by=True))


def due_jobs(task: Task, status: Status, deployed: Mapping[str, str], now: float) -> set[str]:
    """Return the jobs that are due. Pure.

    A deployment makes a snapshot due: its migration is in the WAL at once, and a restore must start the new version.
    """

    def has_passed(seconds: float, since: float) -> bool:
        return not 0 <= now - since < seconds  # The clock may have been set back.

    archive, due = task.archive, set[str]()
    has_changed = status.selection != task.digest or not deployed.items() <= status.versions.items()
    has_become_production = status.has_stood_by and not task.is_rehearsal
    is_old = any(
        has_passed(archive.files_seconds, at) for at in (status.taken_at, status.renewed_at or status.taken_at)
    )
    if has_changed or has_become_production or is_old:
        due.add(SNAPSHOT)
    if status.taken_at and has_passed(DAY, status.pruned_at):
        due.add(PRUNE)
    if status.taken_at and archive.try_seconds and has_passed(archive.try_seconds, status.checked_at):
        due.add(TEST)
    failed = status.problems.keys() - {INCOMPLETE}
    if has_passed(min(scaled(_RETRY_SECONDS), archive.files_seconds), status.attempted_at):
        return due | failed
    return due - failed


def may_wait(task: Task, status: Status, deployed: Mapping[str, str], now: float) -> bool:
    """Return whether a due snapshot is large, follows no deployment, and has not waited for long. Pure."""
    is_overdue = now - status.renewed_at > 2 * task.archive.files_seconds
    return status.seconds > _LARGE_SECONDS and deployed.items() <= status.versions.items() and not is_overdue


def is_look_due(task: Task, status: Status, now: float) -> bool:
    """Return whether to look for changed files. An owner with a longer interval wants fewer snapshots. Pure."""
    is_wanted = task.archive.files_seconds <= _USUAL_SECONDS and status.taken_at and SNAPSHOT not in status.problems
    return bool(is_wanted and not 0 <= now - status.looked_at < _LOOK_SECONDS)


def _has_changes(task: Task) -> bool:
    status = task.status.read()
    if not status.watch or task.repository.is_busy():
        return False
    task.status.update(lambda old: replace(old, looked_at=time.time()))
    return changes.are_there(task.stack, task.repository, status.watch)


def _ignore(_progress: str) -> None:
    pass
