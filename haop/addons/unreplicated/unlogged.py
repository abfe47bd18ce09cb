"""Warns of unlogged tables and sequences, for the commands that reset them without a switchover."""

from haop.addons.unreplicated import findings
from haop.addons.unreplicated.survey import survey
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.finding import Finding, not_examined


def warnings(cluster: Cluster, when: str) -> list[Finding]:
    """Name the primary's unlogged tables and sequences; `when` is a phrase such as "after the move".

    Without a primary there are no warnings: the rows can no longer be saved.
    """
    try:
        if not (primary := cluster.engine.observe().primary):
            return []
        found = survey(primary, [], cluster.accounts)
    except HaopError as error:
        return [not_examined("the unlogged tables", error.message)]
    gaps = (not_examined(f"the unlogged tables of {database}", why) for database, why in found.unexamined.items())
    return [*findings.unlogged(found, when), *gaps]
