"""The findings about drift, and its hook in `haop up`. The modules import Docker's library, which is slow."""

# ruff: noqa: PLC0415

from collections.abc import Iterator
from typing import ClassVar

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.errors import HaopError
from haop.model.finding import Finding
from haop.model.status import ClusterStatus
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class DriftFeature(Feature):
    runs_scripts: ClassVar[bool] = True  # it waits for Compose

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Reset the settings of ALTER SYSTEM that `haop.toml` has, and store an adopted service's first reading."""
        from haop.steps.drift import alter_system
        from haop.steps.drift.records import BASELINE

        project, status = cluster.project, cluster.engine.observe()
        with tolerated("ALTER SYSTEM may override a later edit of haop.toml"):
            alter_system.reset_configured(cluster, status)
        if not project.spec.application.service:
            return
        from haop.application.adoption_record import AdoptionRecord
        from haop.steps.drift import service

        is_new = bool((record := AdoptionRecord.read(project.root)) and not record.done)
        if is_new or not BASELINE.read_if_intact(project):
            with tolerated("later edits of the service may not be named", HaopError, OSError):
                if found := service.read(cluster, status, is_new=is_new):
                    BASELINE.write(project, found.baseline)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield the findings about ALTER SYSTEM, lost mounts, and the edits of an adopted service."""
        from haop.steps.drift import findings

        yield from findings.of_alter_system(cluster, status)
        if cluster.project.is_applied:
            yield from findings.of_containers(cluster, status)


FEATURE = DriftFeature()
