"""The hook of `haop restore machine` in `haop up`, which may be the command that completes the restore."""

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.state.records import replacement
from haop.restore.machine.records import STORE_RESTORE
from haop.system.progress import Progress


class LostMachineFeature(Feature):
    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """End the restore, once a server runs on the restored data."""
        project = cluster.project
        if STORE_RESTORE.exists(project) and replacement.pending(project):
            STORE_RESTORE.remove(project)


FEATURE = LostMachineFeature()
