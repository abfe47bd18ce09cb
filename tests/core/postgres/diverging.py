"""A primary that dies with commits which its standby lacks."""

from collections.abc import Sequence

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.engines import nodes
from haop.model.lsn import Lsn
from haop.model.status import Reachable
from tests import support

ROWS = 5000
# Hide and restore the files from which a node's timeline can be read.
HIDE = 'mkdir "$PGDATA.away"; mv "$PGDATA/pg_wal" "$PGDATA/global/pg_control" "$PGDATA.away"'
SHOW = 'mv "$PGDATA.away/pg_wal" "$PGDATA"; mv "$PGDATA.away/pg_control" "$PGDATA/global"; rmdir "$PGDATA.away"'


def diverge(cluster: Cluster, *, rows: int = ROWS, wal_mb: int = 0) -> tuple[str, str]:
    """Cut replication, commit rows on the primary only, and kill it; return the primary and the standby."""
    old, standby = support.primary_of(cluster), support.standby_of(cluster)
    support.sql(cluster, old, "DROP TABLE IF EXISTS paid")
    support.sql(cluster, old, "CREATE TABLE paid (id int, body text)")
    nodes.await_replay(support.streaming(cluster), *_flushed(cluster, old))
    support.cut_stream(cluster, standby)
    support.sql(cluster, old, f"INSERT INTO paid SELECT generate_series(1, {rows})")
    for _ in range(wal_mb):
        support.sql(cluster, old, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 1048576))")
    support.sql(cluster, old, "INSERT INTO paid VALUES (0)")
    cluster.runtime.kill(old)
    return old, standby


def _flushed(cluster: Cluster, name: str) -> tuple[Lsn, Sequence[Reachable]]:

    with connected(cluster.runtime.endpoint(name), cluster.accounts.admin) as connection:
        return replication.flush_lsn(connection), cluster.engine.observe().standbys


def row_counts(cluster: Cluster, node: str) -> tuple[object, ...]:
    return support.sql(cluster, node, "SELECT count(*), count(DISTINCT id) FROM paid")[0]


def damage(cluster: Cluster, node: str, timeline: int, at: Lsn) -> None:
    """Overwrite bytes of the dead node's WAL at an LSN."""
    name = f"{timeline:08X}{at.position >> 32:08X}{(at.position & 0xFFFFFFFF) >> 24:08X}"
    support.run_shell_on_node(
        cluster,
        node,
        f'printf haop-test-damage | dd of="$PGDATA/pg_wal/{name}" bs=1 seek={at.position % 2**24} conv=notrunc',
    )


KILLED = """
import os, signal, sys
from pathlib import Path
from haop.core.engines.streaming.engine import StreamingEngine
from haop.core.operations import failover
from haop.core.cluster import Cluster
from haop.core.project import load, losses
from haop.system.waiting import wait_until

def die(*_, **__):
    os.kill(os.getpid(), signal.SIGKILL)

StreamingEngine.promote = die
failover.execute(Cluster.of(load(Path(sys.argv[1]))), None, print)
"""
