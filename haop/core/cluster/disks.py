"""Findings and errors about a disk that is full, or refuses writes."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime

from haop.clients.postgres.connection import DISK_FULL, Unanswered, query
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.finding import Finding, Severity, not_examined
from haop.model.hint import Hint
from haop.model.status import ClusterStatus, NoAnswer
from haop.system.clock import SYSTEM_CLOCK

_ENOSPC_TEXT = "No space left on device"
# The SQLSTATEs of errcode_for_file_access in elog.c: read-only or no permission, I/O errors, all others.
_FILE_ERRORS = ("42501", "58", "XX000")


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield findings about running servers that cannot write to their disks.

    The finding about a primary names no node, so that it blocks no switchover.
    """
    nodes = [*status.reachable]
    with ThreadPoolExecutor(len(status.nodes), thread_name_prefix="disk") as pool:
        failures = [*pool.map(lambda node: _write_failure(cluster, node.name), nodes)]
    for node, failure in zip(nodes, failures, strict=True):
        if failure:
            yield from _cannot_write(node.name, failure, is_primary=node in status.primaries)


def _write_failure(cluster: Cluster, name: str) -> Unanswered | None:
    """Return why a test write to a temporary file fails; None if it succeeds."""
    try:
        with cluster.connected(name) as connection:
            connection.execute(query("room"))
    except Unanswered as error:
        return error
    return None


def _cannot_write(name: str, failure: Unanswered, *, is_primary: bool) -> Iterator[Finding]:
    """Yield the finding for a failed test write.

    Nothing for a server that has just stopped: the next observation reports that.
    """
    node, effect = (None, "writes fail") if is_primary else (name, "its replication will stop")
    if failure.code == DISK_FULL:
        yield Finding(
            code="disk-full",
            severity=Severity.ERROR,
            node=node,
            message=f"the disk of {name} is full: {effect}",
            hint="make room on it, but delete nothing in pg_wal; to see what retains WAL: haop doctor",
        )
    elif failure.code and failure.code.startswith(_FILE_ERRORS):
        yield Finding(
            code="disk-unwritable",
            severity=Severity.ERROR,
            node=node,
            message=f"{name} cannot write to its disk, so {effect}: {failure.message}",
            hint="look for a read-only mount, disk errors (dmesg), a quota, or changed permissions",
        )
    elif failure.kind is NoAnswer.SILENT:
        yield not_examined(f"the disk of {name}", f"a test write hangs: {failure.message}")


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
        error.hint = Hint("make room on the disk, then run haop up again: it continues where it stopped", "up")
        error.message = error.message if is_explicit else f"{_ENOSPC_TEXT}: {error.message}"
        raise


def _was_full(cluster: Cluster, since: datetime) -> bool:
    names = [node.name for node in cluster.project.spec.nodes]
    lines = cluster.runtime.logs(names, follow=False, since=since)
    # Errors of client sessions do not count, except a panic. Programs other than the server log no SQLSTATE.
    lines = (line for line in lines if line.client is None or line.level == "panic")
    return any(line.code == DISK_FULL or _ENOSPC_TEXT in line.message for line in lines)
