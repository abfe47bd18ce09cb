"""The hook with which `haop up` removes what a killed undo, or restore of rows or tables, has left."""

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.system.progress import Progress


class ScratchFeature(Feature):
    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        if not cluster.project.spec.follows:
            from haop.restore.tables import scratch  # noqa: PLC0415 - `haop status` loads this module, too

            scratch.remove_leftovers(cluster, progress)


FEATURE = ScratchFeature()
