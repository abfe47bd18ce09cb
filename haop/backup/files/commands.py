"""What `haop backup`, its subcommands, `haop restore-point` and `haop acknowledge` do with a stack's files."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from haop.backup.files import findings, mounts
from haop.backup.files.database_backups import DatabaseBackups, have_other_data
from haop.backup.files.emptied import Contents
from haop.backup.files.protocol import Repair, Taken
from haop.backup.files.records import Status
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Report, Task
from haop.errors import Degraded, HaopError
from haop.model.text import size
from haop.system.dialogue import Operator


def take_snapshot(
    task: Task, databases: Sequence[DatabaseBackups], name: str, operator: Operator, *, full: bool = False
) -> str:
    """Take the snapshot for the backup or restore point of this name, and return a summary.

    With `full` it reads every file again, and repairs damage.

    Raises:
        Degraded: the snapshot has failed or is not complete, or the repository is damaged or was not checked.
    """
    try:
        before = task.status.read()
        repairs = full and bool(before.damage) and _drop_damaged_data(task, operator)
        with operator.step("back up the application's files") as report, in_turn(task, report):
            taken = task.take_snapshot(databases, report, name=name, rereads=full, repairs=repairs, checks=not repairs)
        if repairs:
            _complete_repair(task, operator)
    except HaopError as error:
        raise not_backed_up(error) from error
    after = task.status.read()
    if after.lost_at != before.lost_at:
        operator.warn(findings.loss(after), "haop explain file-backup-anew")
    if taken.refuses_deletion and not before.refuses_deletion:
        operator.remark("note: the store refuses deletions, so no snapshot of the files expires")
    if full and after.damage and not (before.damage or taken.refuses_deletion):
        # This snapshot's check has found the damage, so a second one has to repair it.
        return take_snapshot(task, databases, name, operator, full=True)
    require_complete(task, taken, after)
    return f"files: {taken.files} ({size(taken.bytes)}), in {task.repository.description}"


def not_backed_up(cause: HaopError) -> Degraded:
    """Return the error of a command that could take no snapshot."""
    return Degraded(f"the application's files were not backed up: {cause.message}", hint=cause.hint)


def prune(task: Task, databases: Sequence[DatabaseBackups], operator: Operator) -> int:
    """Remove the expired snapshots that no remaining backup needs, and return their number."""
    if have_other_data(databases):
        return 0
    with operator.step("remove expired snapshots of the files") as report:
        return task.prune(databases, report)


def verify(task: Task, operator: Operator) -> str:
    """Read all snapshots, and return the damage; "" if there is none."""
    with operator.step("verify the snapshots of the files") as report:
        return task.check(report, reads_all=True)


def acknowledge(store: StatusStore) -> tuple[Contents, ...]:
    """Let the last full snapshots of the emptied mounts expire, and return what those mounts had."""
    held = store.read().emptied

    def without_held(status: Status) -> Status:
        # Without the versions a snapshot is due, whose manifest no longer names the loss.
        return replace(status, emptied=tuple(loss for loss in status.emptied if loss not in held), versions={})

    if held:
        store.update(without_held)
    return held


@contextmanager
def in_turn(task: Task, report: Report) -> Iterator[None]:
    """Wait until no other process takes a snapshot, and let none begin one during the block."""
    while True:
        with task.turn() as is_free:
            if is_free:
                yield
                return
        report("wait for the snapshot that is being taken")
        time.sleep(1)


def _drop_damaged_data(task: Task, operator: Operator) -> bool:
    """Begin a repair. Return False if the repository is beyond repair, so that the snapshot must begin a new one."""
    with operator.step("drop the damaged parts of the snapshots") as report:
        return task.repository.run(Repair(of_snapshots=False), bool, report)


def _complete_repair(task: Task, operator: Operator) -> None:
    with operator.step("verify the snapshots") as report:
        task.repository.run(Repair(of_snapshots=True), bool, report)
        if damage := task.check(report, reads_all=True):
            raise HaopError(damage, hint="haop explain file-backup-damaged")


def require_complete(task: Task, taken: Taken, status: Status) -> None:
    """Raise `Degraded` unless a snapshot has all files, and its repository is sound."""
    if status.damage:  # Damage that an earlier test has found counts too, because snapshots share their data.
        raise Degraded(findings.damage(status), hint=findings.damage_hint(status))
    if new_mounts := task.new_mounts(status, task.containers()):
        message = f"the snapshot of the application's files lacks new mounts: {', '.join(new_mounts)}"
        raise Degraded(message, hint=mounts.new_mounts_hint())
    if problems := [*taken.problems, *(contents.loss for contents in taken.lacking)]:
        message = f"the snapshot of the application's files is not complete: {'; '.join(problems)}"
        hint = findings.emptied_hint(taken.lacking[-1]) if taken.lacking else "haop explain file-backup-failed"
        raise Degraded(message, hint=hint)
    if taken.check.failure:
        message = f"the application's files were saved, but their snapshots were not checked: {taken.check.failure}"
        raise Degraded(message, hint="once that reason is gone: haop backup verify")
