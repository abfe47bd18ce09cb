"""The restore drill: a point-in-time restore into a staging cluster, while clients use the real cluster."""

import time
from itertools import chain

from haop.backup import choice
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.drills import queries
from haop.drills.feature import client_login
from haop.drills.ledger import Ledger, Outcome, Restoration
from haop.drills.scenarios.base import Drill
from haop.drills.stage import Stage
from haop.errors import HaopError, Refused
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_ARCHIVE_SECONDS = 60.0


class Restore(Drill):
    """Restores the newest backup, recovers it to an LSN in the middle of the clients' writes, and verifies the rows."""

    name = "restore"
    does = "restores the newest backup beside the cluster, to a moment during the drill, and deletes the copy"
    rehearses = "the day when only the backups are left"
    expects = "the copy has every write from before that moment and none from after it; clients notice nothing"
    variant = True
    keeps_standbys = True
    spares_clients = True
    witnesses = ()

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Return why no backup can be restored, or None."""
        try:
            choice.find_route(BackupService.of(cluster).read(), Target(), SYSTEM_CLOCK.now())
        except Refused as error:
            return error.message
        return None

    def inject(self, stage: Stage) -> None:
        """No fault: `react` runs the restore."""

    def react(self, stage: Stage) -> None:
        stage.ledger.restoration = _restore_and_verify(stage)


def _restore_and_verify(stage: Stage) -> Restoration:
    """Create a restore point, let the clients write for another second, then restore a staging cluster to the point."""
    primary, slot = stage.ledger.old_primary, BackupService.of(stage.cluster).archive.slots[0]
    with connected(stage.cluster.runtime.endpoint(primary), stage.cluster.accounts.admin) as connection:
        before = time.monotonic()
        target = replication.create_restore_point(connection, "haop drill")
        after = time.monotonic()
        wait_until(
            lambda: replication.has_sent(connection, slot, target),
            deadline=_ARCHIVE_SECONDS,
            pause=0.02,
            waiting_for="the archive to receive the target",
            hint="haop status",
        )
        lag = time.monotonic() - before
    stage.note("the target of the restore", primary, at=before)
    stage.hold(1)  # the clients write rows that the staging cluster must not contain
    backup, damage, rows = _restore_staging_cluster(stage, Target(lsn=target, is_test=True))
    needed, forbidden = _expected_rows(stage.ledger, before, after)
    return Restoration(
        backup=backup,
        expected=len(needed),
        missing=len(needed - rows),
        surplus=len(forbidden & rows),
        damage=damage,
        archive_lag_seconds=lag,
    )


def _restore_staging_cluster(stage: Stage, target: Target) -> tuple[str, str, frozenset[int]]:
    """Restore a staging cluster; return the newest backup's id, a description of any damage, and the clients' rows."""
    service = BackupService.of(stage.cluster)
    newest = choice.find_route(service.read(), target, SYSTEM_CLOCK.now()).backups[0].id
    try:
        recovery = Recovery.plan_for_running(stage.cluster, target, NO_PROGRESS)
        database = client_login(stage.cluster).database
        found = recovery.audit(database, queries.ROWS, lambda event: stage.note(event, stage.target))
    except HaopError as error:
        return newest, f"backup {newest} cannot be restored: {error.message}", frozenset()
    damage, restored = "", recovery.choice.backup.id
    if not found.indexes_valid:
        damage = f"a table or an index of backup {restored} is damaged"
        damage += "; find the damaged node: haop check --contents" if len(stage.nodes) > 1 else ""
        with tolerated("the damage was not stored for haop status"):  # Its disk may be full.
            recovery.service.run("unsound", restored)
    elif recovery.warnings:  # the restore fell back to an older backup
        damage = f"backup {newest} cannot be restored: {recovery.warnings[0]}"
    else:
        recovery.service.run("drilled", restored)
    return newest, damage, queries.own_rows(tuple(map(int, line.split("|"))) for line in found.lines)


def _expected_rows(ledger: Ledger, before: float, after: float) -> tuple[frozenset[int], frozenset[int]]:
    """Return the rows that the staging cluster must have, and the rows that it must not have.

    Args:
        ledger: the drill's operations.
        before: a time just before the restore point was created.
        after: a time just after it was created.
    """
    writes = [*chain.from_iterable(log for log in ledger.writers if log not in ledger.transaction_writers)]
    return (
        frozenset(each.id for each in writes if each.outcome is Outcome.ACKNOWLEDGED and each.ended <= before),
        frozenset(each.id for each in writes if each.begun >= after),
    )


DRILLS = (Restore(),)
