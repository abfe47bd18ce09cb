"""Findings and errors about a full disk."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime
from itertools import compress

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.model.finding import Finding, Severity
from haop.model.status import ClusterStatus
from haop.postgres import examine
from haop.postgres.connection import DISK_FULL
from haop.system.clock import SYSTEM_CLOCK

_ENOSPC_TEXT = "No space left on device"


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Findings about running servers with a full disk. A primary's names no node, so that it blocks no switchover."""
    nodes = [*status.reachable]
    with ThreadPoolExecutor(len(status.nodes), thread_name_prefix="disk") as pool:
        full = [*pool.map(lambda node: examine.is_disk_full(node.endpoint, cluster.accounts.admin), nodes)]
    for node in compress(nodes, full):
        is_primary = node in status.primaries
        yield Finding(
            code="disk-full",
            severity=Severity.ERROR,
            node=None if is_primary else node.name,
            message=f"the disk of {node.name} is full: {'writes fail' if is_primary else 'its replication will stop'}",
            hint="make room on it, but delete nothing in pg_wal; to see what retains WAL: haop doctor",
        )


@contextmanager
def explain_disk_full(cluster: Cluster) -> Iterator[None]:
    """Add the cause and a hint to an error, if its message or the logs of the nodes show a full disk."""
    since = SYSTEM_CLOCK.now()
    try:
        yield
    except HaopError as error:
        is_explicit = _ENOSPC_TEXT in error.message
        if not is_explicit and not _was_full(cluster, since):
            raise
        error.hint = "make room on the disk, then run haop up again: it continues where it stopped"
        error.message = error.message if is_explicit else f"{_ENOSPC_TEXT}: {error.message}"
        raise


def _was_full(cluster: Cluster, since: datetime) -> bool:
    names = [node.name for node in cluster.project.spec.nodes]
    lines = cluster.runtime.logs(names, follow=False, since=since)
    # Errors of client sessions do not count, except a panic. Programs other than the server log no SQLSTATE.
    lines = (line for line in lines if line.client is None or line.level == "panic")
    return any(line.code == DISK_FULL or _ENOSPC_TEXT in line.message for line in lines)
