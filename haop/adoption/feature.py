"""The adoption's hook in `haop up`: the application's Compose file names the project's folder."""

from collections.abc import Sequence

from haop.cluster import Cluster
from haop.cluster.feature import Feature


class AdoptionFeature(Feature):
    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        if cluster.project.spec.guests:
            from haop.adoption import override  # noqa: PLC0415 - imports Docker's library, which is slow

            override.follow_rename(cluster.project.root)


FEATURE = AdoptionFeature()
