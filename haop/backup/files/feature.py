"""The hooks of the file backup in commands and in the guard.

Each hook imports what it needs: `haop status` loads this module also for a cluster that backs up no files.
"""

# ruff: noqa: PLC0415

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from haop.backup.config import archive_with_files
from haop.backup.files.records import REPLACEMENT, SELECTION, Status
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.project import Project
from haop.errors import HaopError, Refused
from haop.model.finding import Finding
from haop.model.status import ClusterStatus
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class FileBackupFeature(Feature):
    def before_up(self, cluster: Cluster) -> None:
        """Refuse `files = true` where haop knows no application, or has no guard for the schedule."""
        spec, hint = cluster.project.spec, "remove that key from haop.toml"
        if not archive_with_files(spec.sidecars):
            return
        if not (spec.container.service if spec.container else spec.application.service):
            problem = "haop knows only the files of a Compose project whose database it protects or has adopted"
            raise Refused(f"backup.files: {problem}", hint=hint)
        if spec.deployment.has_guard and not spec.guard.enabled:
            raise Refused("backup.files: the guard takes the snapshots, and is off", hint=f"enable it, or {hint}")

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """End an interrupted restore, and record the mounts to back up. A failure becomes a finding."""
        project = cluster.project
        if REPLACEMENT.exists(project):
            from haop.backup.files import replacement

            with tolerated("containers of the application may still be stopped"):
                replacement.finish(cluster, progress)
        archive = archive_with_files(project.spec.sidecars)
        if not project.uses_folder or not (
            archive or project.spec.application.hosts_endpoint or SELECTION.exists(project)
        ):
            return
        from haop.backup.files import setup
        from haop.backup.files.status import StatusStore

        with tolerated("the backup of the application's files was not set up", HaopError, OSError):
            if archive:
                setup.refresh(cluster, archive, progress)
                return
            if SELECTION.exists(project):
                setup.turn_off(project)
            StatusStore.of(project).update(lambda old: Status(emptied=old.emptied))

    def guard_threads(self, cluster: Cluster) -> Mapping[str, Callable[[Cluster, threading.Event], None]]:
        """Return the thread with the schedule of the snapshots."""
        if not archive_with_files(cluster.project.spec.sidecars):
            return {}
        from haop.backup.files import schedule

        return {"file backup": schedule.supervise}

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        """Return the problems of the snapshots, and the mounts that they lack."""
        if not (archive := archive_with_files(cluster.project.spec.sidecars)):
            return ()
        from haop.backup.files import findings
        from haop.backup.files.status import StatusStore
        from haop.backup.files.task import Task

        found = StatusStore.of(cluster.project).read()
        if task := Task.of(cluster):
            found = replace(found, new_mounts=task.new_mounts(found, task.containers()))
        is_local = bool(task) or not cluster.project.spec.hosts
        return findings.assess(found, archive.files_seconds, time.time(), is_local=is_local)

    def acknowledge_alone(self, project: Project) -> Iterable[str]:
        """Accept that mounts were emptied, and return a line for each loss."""
        if not archive_with_files(project.spec.sidecars):
            return ()
        from haop.backup.files import commands

        return commands.acknowledge(project)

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
