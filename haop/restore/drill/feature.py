"""The hooks of the offsite drill: its schedule, and its findings in `haop status`.

Each hook imports what it needs: `haop status` loads this module also for a cluster without a store.
"""

# ruff: noqa: PLC0415

import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime

from haop.backup.config import Offsite
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.errors import HaopError
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint
from haop.model.status import ClusterStatus
from haop.model.text import one_line
from haop.restore.drill.records import DRILL_ACCESS
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class OffsiteDrillFeature(Feature):
    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Forget a result that has another `store_digest`. Over hosts the notifiers could not tell."""
        project = cluster.project
        if Offsite.name not in project.spec.sidecars or project.lacks_applied_env:
            return
        from haop.backup.store.last_drill import LastDrill, store_digest

        with tolerated("the result of the last offsite drill was not examined", HaopError, OSError):
            last = LastDrill.of(project)
            if (result := last.load()) and result.store != store_digest(project):
                last.forget()

    def verify(self, cluster: Cluster, progress: Progress) -> Iterable[Finding]:
        """Give the schedule the recovery file, which the backups' hook has just brought up to date."""
        project = cluster.project
        has_store = Offsite.name in project.spec.sidecars
        if not project.uses_folder or project.lacks_applied_env or not (has_store or DRILL_ACCESS.exists(project)):
            return ()
        from haop.backup.store import recovery_file

        with tolerated("the schedule of the offsite drill was not set up", HaopError, OSError):
            DRILL_ACCESS.update(project, lambda _: (recovery_file.stored(project) or None) if has_store else None)
            if project.spec.hosts:
                from haop.restore.drill import timer

                timer.converge(cluster, progress)
        return ()

    def guard_threads(self, cluster: Cluster) -> Mapping[str, Callable[[Cluster, threading.Event], None]]:
        """Return the thread with the schedule."""
        offsite = cluster.project.spec.sidecars.get(Offsite.name)
        if not (isinstance(offsite, Offsite) and offsite.has_guard_threads):
            return {}
        from haop.restore.drill import schedule

        return {"offsite drill": schedule.supervise}

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield the failure of the last drill, and the lack of a schedule."""
        spec = cluster.project.spec
        if not isinstance(offsite := spec.sidecars.get(Offsite.name), Offsite):
            return
        from haop.backup.store.last_drill import LastDrill

        if offsite.drill_seconds != 0 and not (spec.hosts or spec.guard.enabled):
            yield advice(
                code="offsite-drill-unscheduled",
                node=Offsite.name,
                message="no drill restores from the offsite store by itself, because the guard is off",
                hint=Hint("enable it under [guard], and run haop up", "up"),
            )
        if (last := LastDrill.of(cluster.project).load()) and last.problems:
            more = f"; and {len(last.problems) - 1} more" if last.problems[1:] else ""
            at = datetime.fromtimestamp(last.at, UTC).astimezone()
            yield Finding(
                code="offsite-drill-failed",
                severity=Severity.ERROR,
                node=Offsite.name,
                message=f"the offsite drill of {at:%Y-%m-%d %H:%M} failed: {one_line(last.problems[0])}{more}",
                hint=Hint(f"see haop drill show {last.id}, correct that, then: haop drill restore --offsite", "drill"),
            )

    def stop(self, cluster: Cluster) -> bool:
        """Remove the timer's container. On one machine the drill ends with the guard."""
        spec = cluster.project.spec
        if spec.hosts and (Offsite.name in spec.sidecars or DRILL_ACCESS.exists(cluster.project)):
            from haop.restore.drill import timer

            with tolerated("the timer of the offsite drill may still run"):
                timer.stop(cluster)
        return False


FEATURE = OffsiteDrillFeature()
