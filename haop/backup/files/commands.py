"""What `haop backup`, its subcommands, `haop restore-point` and `haop acknowledge` do with the application's files."""

import platform
from dataclasses import replace

from haop.backup.config import archive_with_files
from haop.backup.files import findings, jobs, mounts, pause, retention
from haop.backup.files.protocol import Repair
from haop.backup.files.records import Status
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task, wal_position
from haop.core.cluster import Cluster
from haop.core.project import Project, audit
from haop.errors import Degraded, HaopError
from haop.model.hint import only_up
from haop.model.text import size
from haop.system.dialogue import Operator
from haop.system.tolerance import tolerated


def take_snapshot(cluster: Cluster, name: str, operator: Operator, *, full: bool = False) -> str | None:
    """Take the snapshot for the backup or restore point of this name. Return a summary; None if there is none to take.

    With `full` it reads every file again, and repairs damage.

    Raises:
        Degraded: the snapshot has failed or is not complete, or the repository is damaged or was not checked.
    """
    try:
        if not (task := _task(cluster, operator)):
            return None
        pause.require_going_on(cluster)
        before = task.status.read()
        if repairs := full and bool(before.damage):
            with operator.step("drop the damaged parts of the snapshots") as report:
                repairs = task.repository.run(Repair(of_snapshots=False), bool, report)
        with operator.step("back up the application's files") as report:
            taken = task.take_snapshot(
                lambda: wal_position(cluster), report, name=name, rereads=full, repairs=repairs, checks=not repairs
            )
        if repairs:
            _complete_repair(task, operator)
    except HaopError as error:
        raise Degraded(f"the application's files were not backed up: {error.message}", hint=error.hint) from error
    if (after := task.status.read()).lost_at != before.lost_at:
        operator.warn(findings.loss(after), "haop explain file-backup-anew")
    if taken.refuses_deletion and not before.refuses_deletion:
        operator.remark("note: the store refuses deletions, so no snapshot of the files expires")
    if full and after.damage and not (before.damage or taken.refuses_deletion):
        return take_snapshot(cluster, name, operator, full=True)  # it repairs the damage that this check has found
    if after.damage:  # also that of an earlier test: snapshots share their data
        raise Degraded(findings.damage(after), hint=findings.damage_hint(after))
    if new := task.new_mounts(after, task.containers()):
        message = f"the snapshot of the application's files lacks new mounts: {', '.join(new)}"
        raise Degraded(message, hint=mounts.new_mounts_hint(new))
    if problems := [*taken.problems, *(each.loss for each in taken.lacking)]:
        message = f"the snapshot of the application's files is not complete: {'; '.join(problems)}"
        hint = findings.emptied_hint(taken.lacking[-1]) if taken.lacking else "haop explain file-backup-failed"
        raise Degraded(message, hint=hint)
    if taken.check.failure:
        message = f"the application's files were saved, but their snapshots were not checked: {taken.check.failure}"
        raise Degraded(message, hint="once that reason is gone: haop backup verify")
    return f"files: {taken.files} ({size(taken.bytes)}), in {task.repository.description}"


def prune(cluster: Cluster, operator: Operator) -> int:
    """Remove the snapshots that no remaining backup needs, and return their number."""
    if not (task := _task(cluster, operator)) or pause.is_paused(cluster):
        return 0
    with operator.step("remove expired snapshots of the files") as report:
        return task.prune(lambda: retention.of_cluster(cluster), report)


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


def acknowledge(project: Project) -> list[str]:
    """Let the last full snapshots of the emptied mounts expire, and return a line for each loss."""
    store = StatusStore.of(project)
    if not (held := store.read().emptied):
        return []
    # Without the versions a snapshot is due, whose manifest no longer names the loss.
    store.update(lambda old: replace(old, emptied=tuple(e for e in old.emptied if e not in held), versions={}))
    lost = [f"{each.amount} of {each.name}" for each in held]
    audit.record(project, "acknowledge", f"lost: {'; '.join(lost)}")
    return [f"{each}; their snapshots expire with the database's backups" for each in lost]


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
