"""The last commit that a follower would have after its promotion."""

from datetime import UTC, datetime

from haop.core.cluster import Cluster
from haop.core.runtimes.jobs import values
from haop.core.state.records import pairing
from haop.steps.follow import jobs
from haop.system.tolerance import tolerated


def find(cluster: Cluster) -> float | None:
    """Return the time of the follower's last commit, in seconds since 1970; None if it is unknown.

    The time is read from the WAL: the server may be stopped, behind, or refuse haop's password.
    """
    node = cluster.project.spec.nodes[0].name
    with (
        tolerated(f"{node} may have later commits than the one that is named"),
        jobs.started(cluster, node, "last_commit.sh", "last-commit", {}) as job,
    ):
        for moment in values(job.until(), "commit"):
            return datetime.fromisoformat(moment).replace(tzinfo=UTC).timestamp()
    contact = pairing.read_contact(cluster.project.records)
    return contact.last_commit if contact else None
