"""Hooks of drills: `haop up` cleans up after an interrupted drill, and `haop status` reports an overdue one."""

from datetime import timedelta

from haop.clients.postgres.connection import Login
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.engines.base import Replicating
from haop.core.engines.nodes import observe_after_stall
from haop.core.project import intent, planned_work
from haop.drills import queries
from haop.errors import NoPrimary
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.status import ClusterStatus
from haop.model.text import elapsed, elapsed_seconds
from haop.system.clock import SYSTEM_CLOCK


class DrillsFeature(Feature):
    def clean_up(self, cluster: Cluster) -> None:
        finish(cluster)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> tuple[Finding, ...]:
        """Report an overdue drill; the time of the last one comes from the file names of the reports."""
        every = cluster.project.spec.drill_every_seconds
        last = cluster.project.last_drill_at() if every else None
        if not every or (last and (SYSTEM_CLOCK.now() - last).total_seconds() <= every):
            return ()
        if planned_work.promotion_within(cluster.project, timedelta(seconds=every)):
            return ()
        ago = f"the last one was {elapsed(last, SYSTEM_CLOCK.now())} ago" if last else "there was none yet"
        production = cluster.project.spec.environment == "production"
        command = "haop drill suite" if cluster.deployment.manages_nodes else "haop drill restore"
        return (
            Finding(
                code="drill-overdue",
                severity=Severity.INFO,
                hint=Hint(f"{command} --allow-production" if production else command, "drill"),
                message=f"a drill is overdue: {ago}, and haop.toml wants one every {elapsed_seconds(every)}",
            ),
        )


FEATURE = DrillsFeature()


def client_login(cluster: Cluster) -> Login:
    """Return the login of a drill's clients; its database gets the drill's tables.

    In a protected container that is haop's own database, which no trigger or publication of the user sees.
    """
    return cluster.accounts.application if cluster.deployment.manages_nodes else cluster.accounts.admin


def withdraw(cluster: Cluster) -> None:
    """Cancel a drill that has not injected its fault yet."""
    _drop_ledger(cluster)
    intent.clear(cluster.project)


def finish(cluster: Cluster) -> None:
    """Once the cluster is repaired, drop the drill's table on every node, then remove the intent record.

    Raises:
        DeadlineExceeded: a standby does not replay the removal of the table.
    """
    dropped = _drop_ledger(cluster)
    if isinstance(cluster.engine, Replicating):
        cluster.engine.await_replay(dropped)
    for unfinished in cluster.project.drills.glob("*.new"):
        unfinished.unlink(missing_ok=True)
    intent.clear(cluster.project)


def _drop_ledger(cluster: Cluster) -> Lsn:
    primary = observe_after_stall(cluster.engine.observe).primary
    if not primary:
        raise NoPrimary("there is no longer a primary", hint="haop status")
    return queries.drop_ledger(primary.endpoint, cluster.accounts.admin, client_login(cluster).database)
