"""A restore beside the cluster, while clients use it."""

from haop.backup import choice
from haop.backup.choice import Target
from haop.backup.service import BackupService
from haop.cluster import Cluster
from haop.drills import restoring
from haop.drills.catalogue.base import Drill
from haop.drills.stage import Stage
from haop.errors import Refused
from haop.system.clock import SYSTEM_CLOCK


class Restore(Drill):
    """Restores the newest backup, recovers it into the middle of the clients' writes, and checks what is there."""

    name = "restore"
    does = "restores the newest backup beside the cluster, to a moment during the drill, and deletes the copy"
    rehearses = "the day when only the backups are left"
    expects = "the copy has every write from before that moment and none from after it; clients notice nothing"
    variant = True
    keeps_standbys = True
    witnesses = ()

    def obstacle(self, cluster: Cluster) -> str | None:
        """Without a backup there is nothing to restore."""
        try:
            choice.route(BackupService.of(cluster).read(), Target(), SYSTEM_CLOCK.now())
        except Refused as error:
            return error.message
        return None

    def inject(self, stage: Stage) -> None:
        """Nothing: `react` does it."""

    def react(self, stage: Stage) -> None:
        """Choose a position, let the clients write for another moment, then restore."""
        stage.ledger.restoration = restoring.restore(stage)


DRILL = Restore()
