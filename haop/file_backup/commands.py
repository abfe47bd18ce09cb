"""What `haop backup`, its subcommands and `haop restore-point` do with the application's files."""

import platform

from haop.backup.config import archive_with_files
from haop.cluster import Cluster
from haop.errors import Degraded, HaopError
from haop.file_backup import jobs, mounts
from haop.file_backup.protocol import Repair
from haop.file_backup.records import Status
from haop.file_backup.status import StatusStore
from haop.file_backup.task import Task, wal_position
from haop.model.hint import only_up
from haop.model.text import size
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated


def take_snapshot(cluster: Cluster, name: str, operator: Operator, *, full: bool = False) -> str | None:
    """Take the snapshot for the backup or restore point of this name. Return a summary; None if there is none to take.

    With `full` it reads every file again, and repairs known damage.

    Raises:
        Degraded: the snapshot has failed, or is not complete.
    """
    try:
        if not (task := _task(cluster, operator)):
            return None
        before = task.status.read()
        if repairs := full and before.damage:
            with operator.step("drop the damaged parts of the snapshots") as report:
                task.repository.run(Repair(of_snapshots=False), bool, report)
        with operator.step("back up the application's files") as report:
            taken = task.take_snapshot(lambda: wal_position(cluster), report, name=name, rereads=full)
        if repairs:
            _complete_repair(task, operator)
    except HaopError as error:
        raise Degraded(f"the application's files were not backed up: {error.message}", hint=error.hint) from error
    if taken.refuses_deletion and not before.refuses_deletion:
        operator.remark("note: the store refuses deletions, so no snapshot of the files expires")
    if new := mounts.new_mounts(task.selection, task.containers()):
        hint = mounts.new_mounts_hint(new) + "; then repeat this command"
        raise Degraded(f"the snapshot of the application's files lacks new mounts: {', '.join(new)}", hint=hint)
    if taken.problems:
        message = f"the snapshot of the application's files is not complete: {'; '.join(taken.problems)}"
        raise Degraded(message, hint="haop explain file-backup-failed")
    return f"files: {taken.files} ({size(taken.bytes)}), in {task.repository.description}"


def prune(cluster: Cluster, operator: Operator) -> int:
    """Remove the snapshots that no remaining backup needs, and return their number."""
    if not (task := _task(cluster, operator)):
        return 0
    with operator.step("remove expired snapshots of the files") as report:
        return task.prune(report)


def verify(cluster: Cluster, operator: Operator) -> list[str]:
    """Read all snapshots, and return the problems."""
    try:
        if not (task := _task(cluster, operator)):
            return []
        with operator.step("verify the snapshots of the files") as report:
            problem = task.check(report, reads_all=True)
    except HaopError as error:
        problem = error.message
    return [f"files: {problem}"] if problem else []


def status(cluster: Cluster) -> Status | None:
    """Return the status of the file backup; None if it is off, or unknown."""
    if archive_with_files(cluster.project.spec.sidecars):
        with tolerated("the age of the files' backup is unknown"):
            return StatusStore.of(cluster.project).read()
    return None


def _complete_repair(task: Task, operator: Operator) -> None:
    with operator.step("verify the snapshots") as report:
        task.repository.run(Repair(of_snapshots=True), bool, report)
        if damage := task.check(report, reads_all=True):
            raise HaopError(damage, hint="haop explain file-backup-damaged")


def _task(cluster: Cluster, operator: Operator) -> Task | None:
    if task := Task.of(cluster):
        jobs.provide_image(operator)
    elif found := status(cluster):
        if not cluster.project.spec.hosts or found.machine in {"", platform.node()}:
            raise HaopError("haop has not examined the application's mounts", hint=only_up("examine them"))
        operator.warn(f"the application's files are backed up on {found.machine}", "for the files, run this there")
    return task
