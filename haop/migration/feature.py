"""The migration's hooks in `haop up`, whose steps the restores take, too."""

# ruff: noqa: PLC0415 - `haop status` loads this module, and needs no step

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.migration.readers import configuration
from haop.model.config import reading
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class MigrationFeature(Feature):
    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        """Return the cluster with today's keys, which then become the applied configuration and the copy in etcd.

        Its text may be the applied one, or may have come from a store since the command has begun.
        """
        from haop.migration import files

        if configuration.convert(reading.parse_as_written(reading.normalise_text(cluster.project.config))):
            files.migrate(cluster)
            with tolerated("the applied configuration keeps keys of an earlier release"):
                cluster = files.with_converted_configuration(cluster)
        if cluster.project.spec.hosts and cluster.project.spec.hosts.allow is None:
            cluster = files.with_allowed_networks(cluster)
        if cluster.project.spec.application.service:
            from haop.migration import servers

            cluster = servers.add_own_superuser(cluster)
        return cluster

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Take the steps of the files again: a new cluster, or a new state directory, has no format number yet."""
        from haop.migration import files

        files.migrate(cluster)


FEATURE = MigrationFeature()
