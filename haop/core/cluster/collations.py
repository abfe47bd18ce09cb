"""Checks for `haop status` that the primary sorts text as it did when the indexes were built.

A floating tag that has moved to a newer Debian is the usual cause. This asks only for each database's default
collation, which costs no login; `haop doctor` also examines the columns of the application's database.
"""

from collections.abc import Iterator

from haop.agent import maintenance
from haop.clients.postgres.connection import Unanswered, query
from haop.core.cluster import Cluster, hazards
from haop.model.finding import Finding
from haop.model.status import ClusterStatus

_WITHOUT_DATA = {maintenance.DATABASE, "postgres", "template1"}


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield a finding for each database of the user whose indexes may miss rows."""
    if not (primary := status.primary):
        return
    try:
        with cluster.connected(primary.name) as link:
            changes = [change for (change,) in link.execute(query("collations"))]
    except Unanswered:
        return  # the primary answered a moment ago: the next observation reports it
    spec = cluster.project.spec
    ignored = tuple(f"database {name} (" for name in _WITHOUT_DATA - {spec.database})
    yield from (hazards.of_collation(spec, primary.name, each) for each in changes if not each.startswith(ignored))
