"""The hooks of the file backup: in commands, in the guard and in restores. No other module here knows a cluster.

Each hook imports what it needs: `haop status` loads this module also for a cluster that backs up no files.
"""

# ruff: noqa: PLC0415

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from haop.backup import defaults
from haop.backup.config import Archive, archive_with_files
from haop.backup.files.records import REPLACEMENT, SELECTION, Selection, Status
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.project import Project, audit
from haop.core.state.records import pairing
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.config.container import NODE
from haop.model.finding import Finding, Severity
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.system.clock import scaled
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.backup.files.jobs import FileRepository
    from haop.backup.files.protocol import RetainedBackup
    from haop.backup.files.task import Task
    from haop.system.dialogue import Operator

_LOOK_SECONDS = 30.0
_START_SECONDS = 30.0  # A deployment makes a snapshot due while the image may still be creating an empty database.


class FileBackupFeature(Feature):
    def before_up(self, cluster: Cluster) -> None:
        """Refuse `files = true` where haop knows no application, or has no guard for the schedule."""
        spec = cluster.project.spec
        if archive_with_files(spec.sidecars) and (obstacle := defaults.files_obstacle(spec)):
            raise Refused(f"backup.files: {obstacle}", hint="change that, or remove that key from haop.toml")

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """End an interrupted restore, and record the mounts to back up. A failure becomes a finding."""
        project = cluster.project
        if REPLACEMENT.exists(project):
            from haop.backup.files import replacement

            with tolerated("containers of the application may still be stopped"):
                replacement.finish(repository_of(cluster), project.records, progress)
        archive = archive_with_files(project.spec.sidecars)
        if not project.uses_folder or not (
            archive or project.spec.application.hosts_endpoint or SELECTION.exists(project)
        ):
            return
        from haop.backup.files import setup
        from haop.backup.files.status import StatusStore

        with tolerated("the backup of the application's files was not set up", HaopError, OSError):
            if archive:
                setup.refresh(project, cluster.secrets.values, archive, progress)
                return
            if SELECTION.exists(project):
                setup.turn_off(project)
            StatusStore.of(project).update(lambda old: Status(emptied=old.emptied, kept=old.kept))

    def guard_threads(self, cluster: Cluster) -> Mapping[str, Callable[[Cluster, threading.Event], None]]:
        """Return the threads with the schedule of the snapshots, and with the watch for new containers."""
        if not archive_with_files(cluster.project.spec.sidecars):
            return {}
        return {"file backup": _run_schedule, "container starts": _record_starts}

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        """Return the problems of the snapshots, and the mounts that they lack."""
        if not (archive := archive_with_files(cluster.project.spec.sidecars)):
            return ()
        from haop.backup.files import findings
        from haop.backup.files.status import StatusStore

        recorded = StatusStore.of(cluster.project).read()
        selection = recorded.latest
        if task := task_of(cluster):
            recorded = replace(recorded, new_mounts=task.new_mounts(recorded, task.containers()))
            selection = task.latest(recorded)
        is_local = bool(task) or not cluster.project.spec.hosts
        return (
            *findings.assess(recorded, archive.files_seconds, time.time(), is_local=is_local),
            *findings.of_unsaved(selection.unsaved if selection else {}),
        )

    def acknowledge_alone(self, project: Project) -> Iterable[str]:
        """Accept that mounts were emptied, and return a line for each loss."""
        if not archive_with_files(project.spec.sidecars):
            return ()
        from haop.backup.files import commands
        from haop.backup.files.status import StatusStore

        losses = [f"{held.amount} of {held.name}" for held in commands.acknowledge(StatusStore.of(project))]
        if losses:
            audit.record(project, "acknowledge", f"lost: {'; '.join(losses)}")
        return [f"{loss}; their snapshots expire with the database's backups" for loss in losses]

    def files_backed_up_at(self, cluster: Cluster) -> datetime | None:
        """Return when the newest snapshot began."""
        if not archive_with_files(cluster.project.spec.sidecars):
            return None
        from haop.backup.files.status import StatusStore

        at = StatusStore.of(cluster.project).read().snapshot_at
        return datetime.fromtimestamp(at, UTC) if at else None

    def stop(self, cluster: Cluster) -> bool:
        """Remove the timer's container, and end a running job."""
        if archive_with_files(cluster.project.spec.sidecars) or SELECTION.exists(cluster.project):
            from haop.backup.files import setup

            with tolerated("the backup of the application's files may still run"):
                setup.stop(cluster.project)
        return False

    def after_deletion(self, cluster: Cluster) -> None:
        """Remove restic's cache."""
        if archive_with_files(cluster.project.whole.spec.sidecars):
            from haop.backup.files import setup

            with tolerated("restic's cache was not removed"):
                setup.turn_off(cluster.project)


FEATURE = FileBackupFeature()


@dataclass(frozen=True, slots=True)
class ClusterBackups:
    """The `DatabaseBackups` of a cluster."""

    cluster: Cluster

    def wal_position(self) -> str:
        """Return the primary's position, by which a restore to an LSN chooses its snapshot; "" if it is unknown."""
        with suppress(HaopError, OSError):  # The files matter also while the database is down.
            if primary := self.cluster.engine.observe().primary:
                return f"{primary.server.timeline}:{primary.server.lsn}"
        return ""

    def retained_backups(self) -> tuple[RetainedBackup, ...]:
        """Ask the backup service which backups it keeps, also from before an upgrade; only it has the rules.

        Returns none until `haop up` if the service is stopped or outdated. Raises `HaopError` if its script fails.
        """
        from haop.backup.files import retention
        from haop.backup.service import BackupService

        with suppress(Refused):  # `haop status` reports a service that is stopped or outdated.
            service = BackupService.of(self.cluster)
            lines = service.run("retention").splitlines()
            if f"place {service.archive.repository}" in lines:
                return retention.parse(lines)
        return ()

    def has_other_data(self) -> bool:
        """Return whether a protected container has other data; if it does not answer, whether it last had them."""
        if not self.cluster.project.spec.container:
            return False
        from haop.backup.files.status import StatusStore

        store = StatusStore.of(self.cluster.project)

        def is_settled() -> bool:
            status = self.cluster.engine.observe()
            service = status.node(NODE).service
            if service.other_data or status.primary:
                store.update(lambda old: replace(old, is_paused=bool(service.other_data)))
                return True
            return service.state is not State.RUNNING

        with suppress(DeadlineExceeded):  # The files matter also while the database is down.
            wait_until(is_settled, deadline=_START_SECONDS, pause=1, waiting_for="the database")
        return store.read().is_paused


def task_of(cluster: Cluster) -> Task | None:
    """Return the task of a cluster's stack; None unless this machine backs up its files."""
    from haop.backup.files import of_project

    return of_project.task(cluster.project, cluster.secrets.values)


def repository_of(cluster: Cluster) -> FileRepository:
    """Return the repository to which the snapshots of a cluster's stack go."""
    from haop.backup.files import of_project

    return of_project.repository(cluster.project, cluster.secrets.values)


def latest_selection(cluster: Cluster) -> Selection | None:
    """Return the mounts of a cluster's stack as they were last found; None unless this machine backs them up."""
    from haop.backup.files import of_project

    return of_project.latest_selection(cluster.project, cluster.secrets.values)


def take_snapshot(cluster: Cluster, name: str, operator: Operator, *, full: bool = False) -> str | None:
    """Do what `commands.take_snapshot` does; None if this machine backs up no files of the cluster's stack."""
    from haop.backup.files import commands, of_project

    try:
        task = of_project.task_for_command(cluster.project, cluster.secrets.values, operator)
    except HaopError as error:
        raise commands.not_backed_up(error) from error
    return commands.take_snapshot(task, [ClusterBackups(cluster)], name, operator, full=full) if task else None


def prune(cluster: Cluster, operator: Operator) -> int:
    """Remove the snapshots that no remaining backup of the cluster needs, and return their number."""
    from haop.backup.files import commands, of_project

    task = of_project.task_for_command(cluster.project, cluster.secrets.values, operator)
    return commands.prune(task, [ClusterBackups(cluster)], operator) if task else 0


def set_kept(cluster: Cluster, backup: str, *, kept: bool) -> None:
    """Record over hosts whether a backup's snapshots must stay. There the timer cannot ask the backup services."""
    from haop.backup.files.status import StatusStore
    from haop.backup.service import BackupService

    if not cluster.project.spec.hosts:
        return
    services = BackupService.all_of(cluster) if kept else ()
    found = (each for service in services for each in service.read(nowait=True).backups if each.id == backup)
    ends = {backup: each.ended.timestamp()} if (each := next(found, None)) else {}
    StatusStore.of(cluster.project).update(
        lambda old: replace(old, kept={name: end for name, end in old.kept.items() if name != backup} | ends)
    )


def verify(cluster: Cluster, operator: Operator) -> list[str]:
    """Read all snapshots of the cluster's stack, and return the problems."""
    from haop.backup.files import commands, of_project

    try:
        task = of_project.task_for_command(cluster.project, cluster.secrets.values, operator)
        problem = commands.verify(task, operator) if task else ""
    except HaopError as error:
        problem = error.message
    return [f"files: {problem}"] if problem else []


def _run_schedule(cluster: Cluster, until: threading.Event) -> None:
    from haop.backup.files import of_project, schedule
    from haop.backup.files.status import StatusStore

    while not until.wait(scaled(_LOOK_SECONDS)):
        stage = pairing.stage_of(cluster.project.records)
        if stage is not None and not stage.claims_writes:
            schedule.stand_by(StatusStore.of(cluster.project))
        elif task := of_project.task(cluster.project, cluster.secrets.values):
            schedule.run_due_jobs(task, [ClusterBackups(cluster)])
            _report_to_health_check(cluster, task)


def _record_starts(cluster: Cluster, until: threading.Event) -> None:
    from haop.backup.files import starts

    for event in starts.events(until):
        with suppress(HaopError):  # Other threads report a Docker that does not answer.
            if task := task_of(cluster):
                starts.record(event, task.stack, cluster.project.records)


def _report_to_health_check(cluster: Cluster, task: Task) -> None:
    """Keep the backup service's container unhealthy while the snapshots fail; see `backup_health.sh`."""
    from haop.backup.files import findings

    problems = findings.assess(task.status.read(), task.archive.files_seconds, time.time(), is_local=True)
    if any(problem.severity is not Severity.INFO for problem in problems):
        with suppress(HaopError):  # `haop status` reports a backup service that does not run.
            mark = ("sh", "-c", 'touch "$HAOP_SECRETS/files_failed"')
            cluster.runtime.containers(Archive.name).execute(Archive.name, *mark, user="postgres")
