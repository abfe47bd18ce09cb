"""Faults on a node's WAL and data: hold its WAL back, corrupt it, or start its volume in another container."""

import os
import signal
from collections.abc import Callable

from haop.core.cluster import Cluster
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks

_PAGE = 8192
_SENDERS = "SELECT pid FROM pg_stat_replication WHERE application_name LIKE '{}'"
_MESSAGES = "SELECT pg_logical_emit_message(false, 'soak', repeat('x', 7000)) FROM generate_series(1, 60)"


def damage(cluster: Cluster, node: str) -> str:
    """Kill the primary and corrupt the middle of WAL that it has not sent to any standby; return a description."""
    try:
        received, begin, end = _unsent(cluster, node)
        middle = (begin.position + end.position) // 2 // _PAGE * _PAGE
        [(name, offset)] = support.sql(cluster, node, f"SELECT * FROM pg_walfile_name_offset('{Lsn(middle)}')")
    finally:
        cluster.runtime.kill(node)
    support.run_shell_on_node(
        cluster,
        node,
        "printf '\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252\\252' | "
        f'dd of="$PGDATA/pg_wal/{name}" bs=1 seek={int(str(offset)) + 4000} conv=notrunc 2>/dev/null',
    )
    return f"damaged {Lsn(middle)} of {node}; standbys had received {received}, it had flushed {end}"


def _unsent(cluster: Cluster, node: str) -> tuple[Lsn, Lsn, Lsn]:
    """Write WAL that no standby receives; return the standbys' receive LSN, and the start and end of that WAL."""
    standbys = [other.name for other in cluster.project.spec.nodes if other.name != node]
    stop_senders(cluster, node)
    received = max(_position(cluster, standby, "pg_last_wal_receive_lsn()") for standby in standbys)
    begin = _position(cluster, node, "pg_current_wal_insert_lsn()")
    support.sql(cluster, node, _MESSAGES)
    end = _position(cluster, node, "pg_current_wal_insert_lsn()")
    wait_until(
        lambda: _position(cluster, node, "pg_current_wal_flush_lsn()") >= end,
        deadline=20,
        waiting_for="WAL to be flushed",
    )
    return received, max(received, begin), end


def run_volume(cluster: Cluster, node: str) -> str:
    """Start PostgreSQL on a stopped node's volume in a new container, without haop's script; return its name."""
    stray = f"{stacks.container(cluster, node)}-stray"
    runtime = support.containers(cluster)
    stacks.try_docker("rm", "--force", stray)  # left by an earlier event
    stacks.docker(
        "run",
        "--detach",
        "--name",
        stray,
        "--network",
        cluster.project.spec.name,
        "--volumes-from",
        stacks.container(cluster, node),
        "--user",
        "postgres",
        "--entrypoint",
        "sh",
        f"postgres:{cluster.project.spec.postgres}",
        "-euc",
        f'cd "{runtime.stack.data}"; rm -f postmaster.pid; eval "set -- $(cat postmaster.opts)"; exec "$@" '
        "-c ssl=off",  # the certificate is in the memory of the other container
    )
    return stray


def stop_senders(cluster: Cluster, node: str, to: str = "%") -> Callable[[], object]:
    """Freeze the WAL senders to one standby or all, and any that replace one that has just exited; return the thaw."""
    stopped: set[int] = set()
    while left := {int(str(row[0])) for row in support.sql(cluster, node, _SENDERS.format(to))} - stopped:
        stopped |= {pid for pid in left if _signal(cluster, node, pid, signal.SIGSTOP)}
    return lambda: [_signal(cluster, node, pid, signal.SIGCONT) for pid in stopped]


def _signal(cluster: Cluster, node: str, pid: int, number: signal.Signals) -> bool:
    """Send a signal to a process of the node; whether it was still there."""
    if not isinstance(cluster.runtime, LocalRuntime):
        kill = ("sh", "-c", f"kill -{number.name.removeprefix('SIG')} {pid}")
        return stacks.try_docker("exec", "--user", "postgres", stacks.container(cluster, node), *kill).returncode == 0
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return False
    return True


def _position(cluster: Cluster, node: str, function: str) -> Lsn:
    rows = support.sql(cluster, node, f"SELECT coalesce({function}, '0/0')")
    return Lsn.parse(str(rows[0][0]))
