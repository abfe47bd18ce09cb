"""Reads the state of a server."""

from itertools import accumulate
from typing import Any

from psycopg import Cursor
from psycopg.rows import dict_row

from haop.clients.postgres.connection import BoundedConnection, Unanswered, query
from haop.clients.postgres.settings import endpoint_in
from haop.model.config.spec import ClusterSpec
from haop.model.lsn import Lsn
from haop.model.server import AbsolutePath, Archiving, Fork, Role, Sender, Server, Slot
from haop.model.status import NoAnswer


def require_node(connection: BoundedConnection, spec: ClusterSpec, name: str) -> None:
    """Raise `Unanswered` if the connection has reached another node of the cluster than `name`.

    After a power cut Docker may forward the port of a stopped node to the node that has got its address.

    Raises:
        Unanswered: the session is on another node of the cluster. Also the driver's errors.
    """
    others = {node.name for node in spec.nodes} - {name, spec.name}  # Patroni's servers all have the cluster's name
    if (found := connection.execute("SHOW cluster_name").fetchall()[0][0]) in others:
        raise Unanswered(NoAnswer.REFUSED, f"its port leads to {found}")


def server_state(connection: BoundedConnection) -> Server:
    """Ask a server for its role, timeline, positions, senders and slots. Raises the driver's errors."""
    with connection.cursor(row_factory=dict_row) as cursor:
        row = cursor.execute(query("node")).fetchone()
        assert row is not None
        senders = _senders(cursor)
        archiver = cursor.execute(query("archiver")).fetchone()
        absolute_paths = tuple(AbsolutePath(**r) for r in cursor.execute(query("places")))
        slots = tuple(slot for r in cursor.execute(query("slots")) if (slot := Slot(**r)).physical)
    return Server(
        role=Role(row.pop("role")),
        lsn=Lsn.parse(row.pop("lsn") or "0/0"),
        inserted=_lsn(row.pop("inserted")),
        oldest_wal=_lsn(row.pop("oldest_wal")),
        received_lsn=_lsn(row.pop("received_lsn")),
        forks=parse_timeline_history(row.pop("history") or ""),
        upstream=endpoint_in(row.pop("upstream") or ""),
        limits=tuple(row.pop("limits").items()),
        senders=senders,
        slots=slots,
        absolute_paths=absolute_paths,
        archiving=Archiving(**archiver) if archiver else None,
        **row,
    )


def senders(connection: BoundedConnection) -> tuple[Sender, ...]:
    """Return the rows of `pg_stat_replication`."""
    with connection.cursor(row_factory=dict_row) as cursor:
        return _senders(cursor)


def parse_timeline_history(history: str) -> tuple[Fork, ...]:
    r"""Parse a timeline history file (`pg_wal/0000000N.history`) into the end of each earlier timeline.

    >>> parse_timeline_history("1\t0/3000148\tno recovery target specified\n")
    (Fork(timeline=1, at=Lsn(position=50331976)),)

    After a recovery along timeline 2 to a position on timeline 1, the file still has the former end of timeline 1.

    >>> [str(fork.at) for fork in parse_timeline_history("1 0/5000000 x\n2 0/3000000 x\n")]
    ['0/3000000', '0/3000000']
    """
    rows = [line.split() for line in history.splitlines() if line.strip() and not line.startswith("#")]
    ends = [*accumulate((Lsn.parse(row[1]) for row in reversed(rows)), min)][::-1]
    return tuple(Fork(timeline=int(row[0]), at=end) for row, end in zip(rows, ends, strict=True))


def _lsn(text: str | None) -> Lsn | None:
    return Lsn.parse(text) if text else None


def _senders(cursor: Cursor[dict[str, Any]]) -> tuple[Sender, ...]:
    rows = cursor.execute(query("senders"))
    return tuple(Sender(**{**row, "flush_lsn": _lsn(row["flush_lsn"])}) for row in rows)


def role_and_timeline(connection: BoundedConnection) -> tuple[Role, int]:
    """Return a server's role and timeline, with a cheap query.

    A standby's timeline is its WAL receiver's; 0 without one.
    """
    row = connection.execute(query("role")).fetchone()
    assert row is not None
    return Role(row[0]), int(row[1])
