"""The hooks that keep haop's secrets out of the application."""

# ruff: noqa: PLC0415 - the modules import Docker's library, which is slow

from collections.abc import Iterator
from typing import ClassVar

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.model.finding import Finding
from haop.model.status import ClusterStatus


class ApplicationFeature(Feature):
    on_follower: ClassVar[bool] = True
    runs_scripts: ClassVar[bool] = True  # it waits for Compose

    def after_folder_restored(self, cluster: Cluster) -> None:
        """Move the secrets that `haop join` has written out of the application's sight."""
        from haop.application import exposure

        if cluster.deployment.in_containers:
            exposure.keep_out(cluster.project)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield a note if a build context or a mount of the application has haop's secrets."""
        if cluster.project.uses_folder and cluster.project.spec.deployment.in_containers:
            from haop.application import exposed_secrets

            yield from exposed_secrets.findings(cluster.project)


FEATURE = ApplicationFeature()
