"""The link's sessions on the nodes of its own machine: their positions, and the follower's slot."""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg.rows import dict_row

from haop.clients.postgres import replication
from haop.clients.postgres.connection import BoundedConnection, Login, open_connection, query
from haop.core.state.records.pairing import Pairing, Position, Stage
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.model.settings import FOLLOWER

_DROP_OTHERS = (
    "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND plugin IS NULL"
)
# The guard fences a demoted cluster, but it may be stopped. A node asks the link before it starts again.
_SHUT_DOWN = "COPY (SELECT WHERE false) TO PROGRAM 'kill -INT $(head -n 1 postmaster.pid)'"
_ADVANCE = """
SELECT pg_replication_slot_advance(slot_name, %(to)s::pg_lsn) FROM pg_replication_slots
WHERE slot_name = %(slot)s AND restart_lsn < least(%(to)s::pg_lsn, pg_last_wal_replay_lsn())
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A node that has answered."""

    name: str
    is_primary: bool
    position: Position
    last_commit: float | None
    has_slot: bool
    slot_lsn: str | None  # None: it has no slot, or a lost one
    cloned: tuple[int, int] | None


def address(name: str) -> Endpoint:
    """Return the host name and port of a node on the replication network."""
    return Endpoint(f"{name}.replication", 5432)


class NodeSessions:
    """Keeps a session on each node."""

    def __init__(self) -> None:
        self._sessions: dict[str, BoundedConnection] = {}
        self._pool = ThreadPoolExecutor(thread_name_prefix="node")
        self._lock = threading.Lock()

    def observe(self, names: Sequence[str], logins: Callable[[], list[Login]], paired: Pairing) -> Node | None:
        """Query the nodes, and return the primary, or a follower's node; None if that node does not answer.

        This also reconciles the replication slots, and shuts down the nodes of a demoted cluster.
        """
        with self._lock:
            asked = names[:1] if paired.stage.has_one_node else () if paired.stage is Stage.YIELDED else names
            nodes = [*filter(None, self._pool.map(lambda name: self._ask(name, logins), asked))]
            if paired.stage is Stage.DEMOTED:
                for node in nodes:
                    with self._session(node.name) as session:
                        session.execute(_SHUT_DOWN)
                return None
            if paired.stage is not Stage.SOURCE:
                if paired.stage is Stage.FOLLOWER:
                    for node in nodes:
                        with self._session(node.name) as session:
                            # The slots of its time as primary would retain WAL for ever.
                            session.execute(_DROP_OTHERS)
                return next(iter(nodes), None)
            primaries = (node for node in nodes if node.is_primary)
            primary = max(primaries, key=lambda node: node.position.timeline, default=None)
            for node in nodes:
                with self._session(node.name) as session:
                    _reconcile_slot(session, node, primary, is_ended=paired.is_ended)
            return primary

    def _ask(self, name: str, logins: Callable[[], list[Login]]) -> Node | None:
        if name not in self._sessions:
            self._connect(name, logins())
        if name in self._sessions:
            with self._session(name) as session, session.cursor(row_factory=dict_row) as cursor:
                row = cursor.execute(query("node")).fetchall()[0]
                return _node(
                    name, row | cursor.execute(query("steps/follow/link"), {"follower": FOLLOWER}).fetchall()[0]
                )
        return None

    def _connect(self, name: str, logins: Sequence[Login]) -> None:
        for login in logins:
            try:
                self._sessions[name] = open_connection(address(name), login, name="haop-link")
            except psycopg.Error as error:
                if error.pgconn and error.pgconn.used_password:
                    continue
            return

    @contextmanager
    def _session(self, name: str) -> Iterator[BoundedConnection]:
        """Yield the session on a node; a database error closes the session, and is suppressed.

        After an error the next observation connects again.
        """
        try:
            yield self._sessions[name]
        except psycopg.Error:
            self._sessions.pop(name).close()


def _node(name: str, row: Mapping[str, Any]) -> Node:
    position = Position(
        system=row["system_identifier"],
        version=row["version_num"],
        timeline=row["timeline"],
        lsn=Lsn.parse(row["lsn"] or "0/0").position,
        history=row["history"] or "",
        oldest_wal=Lsn.parse(row["oldest_wal"] or "0/0").position,
        is_streaming=row["receiver"] == "streaming",
    )
    return Node(
        name=name,
        is_primary=row["role"] == "primary",
        position=position,
        last_commit=row["last_commit"],
        has_slot=row["has_slot"],
        slot_lsn=row["slot_lsn"],
        cloned=(row["cloned"][0], row["cloned"][1]) if row["cloned"] else None,
    )


def _reconcile_slot(session: BoundedConnection, node: Node, primary: Node | None, *, is_ended: bool) -> None:
    """Create, advance or drop the follower's replication slot on a node.

    Standbys have the slot, too, so that a failover keeps the WAL of a follower that is off. A lost slot retains
    nothing.
    """
    wanted = primary.slot_lsn if primary and node is not primary else None
    if node.has_slot and (is_ended or (wanted and not node.slot_lsn)):
        replication.drop_slots(session, [FOLLOWER])
    elif not (is_ended or node.has_slot):
        replication.ensure_slots(session, [FOLLOWER])
    elif wanted and wanted != node.slot_lsn:
        session.execute(_ADVANCE, {"slot": FOLLOWER, "to": wanted})
