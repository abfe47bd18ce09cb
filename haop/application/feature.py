"""The hooks that keep haop's secrets and the backups out of the application."""

# ruff: noqa: PLC0415 - the modules import Docker's library, which is slow

from collections.abc import Iterator
from typing import ClassVar

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.errors import HaopError
from haop.model.finding import Finding
from haop.model.status import ClusterStatus
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class ApplicationFeature(Feature):
    on_follower: ClassVar[bool] = True
    runs_scripts: ClassVar[bool] = True  # it waits for Compose

    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        """Move exposed secrets out of the application's sight, and follow a backup repository that was moved."""
        if not _has_application(cluster):
            return cluster
        from haop.application import exposed_backups, exposed_secrets

        with tolerated("the application may still see haop's passwords and keys", HaopError, OSError):
            exposed_secrets.repair(cluster.project)
        return exposed_backups.follow_move(cluster)

    def before_up(self, cluster: Cluster) -> None:
        """Refuse a new backup folder within the application."""
        if _has_application(cluster):
            from haop.application import exposed_backups

            exposed_backups.require_safe_edit(cluster.project)

    def after_folder_restored(self, cluster: Cluster) -> None:
        """Move the secrets that `haop join` has written out of the application's sight."""
        from haop.application import exposure

        if cluster.deployment.in_containers:
            exposure.keep_out(cluster.project)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield a finding if the application's folders have haop's secrets, or the backups."""
        if _has_application(cluster):
            from haop.application import exposed_backups, exposed_secrets, exposure

            visible = exposure.visible_to(cluster.project)
            yield from exposed_secrets.findings(cluster.project, visible)
            yield from exposed_backups.findings(cluster.project, visible)


def _has_application(cluster: Cluster) -> bool:
    """Return whether the project folder may lie within a Compose project that this process can see."""
    return cluster.project.uses_folder and cluster.deployment.in_containers


FEATURE = ApplicationFeature()
