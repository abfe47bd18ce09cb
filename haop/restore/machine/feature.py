"""The hook of `haop restore machine` in `haop up`, which may be the command that completes the restore."""

from dataclasses import replace

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.project import locks
from haop.core.state.records import replacement
from haop.restore.machine.records import STORE_RESTORE
from haop.system.progress import Progress


class LostMachineFeature(Feature):
    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """End the isolation of a former rehearsal, and record that a server runs on the restored data.

        A `haop up` ends the restore with that. The restore itself keeps its record until it has started the
        application, so that it can be repeated.
        """
        from haop.restore import isolation  # noqa: PLC0415 - `haop status` loads this module

        project = cluster.project
        if not project.spec.rehearsal:
            isolation.end(cluster, progress)
        if not STORE_RESTORE.exists(project):
            return
        begun = STORE_RESTORE.read_if_intact(project)
        if replacement.pending(project) or (begun and begun.has_data):
            is_restoring = (locks.command_record(project) or {}).get("command") == "restore"
            STORE_RESTORE.write(project, replace(begun, has_data=True) if begun and is_restoring else None)


FEATURE = LostMachineFeature()
