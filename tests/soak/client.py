"""Plain psycopg clients in a separate process: they write rows, or poll which nodes are out of recovery.

Run as `python -m tests.soak.client writers|heavy|observer FILE`. Standard input gives the nodes' addresses and the
login as JSON; the process exits at end of input. A client appends each observation to FILE as one line before it
continues. The clients' machine never crashes in these histories, so a written line survives.
"""

import itertools
import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

import psycopg
from psycopg import errors

_PACE_SECONDS, _WATCH_SECONDS, _REFUSED_SECONDS = 0.025, 0.05, 0.1
_APPLICATIONS = 2
_PAD = "x" * 200
_INSERT = (
    "INSERT INTO soak VALUES (%s, %s) RETURNING pg_postmaster_start_time()::text, "
    "('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int, pg_current_wal_insert_lsn()::text"
)
BULK_ROWS = 60_000  # of a kilobyte
_REWRITE = "UPDATE bulk SET version = version + 1, pad = reverse(pad) WHERE id BETWEEN %(first)s AND %(first)s + 999"
_ASK = "SELECT pg_is_in_recovery(), pg_postmaster_start_time()::text"
# A host that has lost its power closes no connection. The kernel of a frozen server still answers.
_KEEPALIVE = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 4000}
Link = psycopg.Connection[tuple[Any, ...]]
Nodes = dict[tuple[str, int], str]  # the name for each host and port
Recorder = Callable[[dict[str, Any]], None]


class TimeoutConnection(psycopg.Connection[tuple[Any, ...]]):
    """A connection with a timeout for every answer: a frozen server keeps its sockets open and never replies."""

    seconds = 2.0

    def wait(self, gen: Any, interval: float = 0.1, timeout: float | None = None) -> Any:
        try:
            return super().wait(gen, interval, timeout=self.seconds if timeout is None else timeout)
        except psycopg.OperationalError as error:
            if not error.sqlstate:  # no reply from the server
                self.close()
            raise


def write(
    record: Recorder, numbers: Iterator[int], connect: Callable[[], Link], nodes: Nodes, *, persistent: bool
) -> NoReturn:
    """Insert rows forever. With `persistent`, stay connected to a server that has become read-only."""
    link: Link | None = None
    was_refused = False
    while True:
        time.sleep(_PACE_SECONDS * random.uniform(0.5, 1.5))
        try:
            link = link or connect()
            if was_refused and _answer(link.execute(_ASK))[0]:  # each refused insert would be a line in the node's log
                time.sleep(_REFUSED_SECONDS)
                continue
            was_refused = False
            number, sent = next(numbers), time.monotonic()
            started, timeline, lsn = _answer(link.execute(_INSERT, (number, _PAD)))
            server = {"node": nodes[link.info.host, link.info.port], "started": started, "timeline": timeline}
            record({"number": number, **server, "lsn": lsn, "sent": sent, "at": time.monotonic()})
        except errors.ReadOnlySqlTransaction:
            was_refused = True
            if not persistent:
                _close(link)
                link = None
            time.sleep(_REFUSED_SECONDS)
        except psycopg.Error:
            _close(link)
            link = None
            time.sleep(_REFUSED_SECONDS)


def rewrite(record: Recorder, connect: Callable[[], Link]) -> NoReturn:
    """Update a megabyte at a time, forever: checkpoints are always under way, and standbys behind."""
    link: Link | None = None
    while True:
        time.sleep(_PACE_SECONDS)
        try:
            link = link or connect()
            record({"rows": link.execute(_REWRITE, {"first": random.randrange(BULK_ROWS)}).rowcount})
        except psycopg.Error:
            _close(link)
            link = None
            time.sleep(_REFUSED_SECONDS)


def watch(record: Recorder, node: str, connect: Callable[[], Link]) -> NoReturn:
    """Record each time that a server reports that it is out of recovery."""
    link: Link | None = None
    while True:
        time.sleep(_WATCH_SECONDS)
        try:
            link = link or connect()
            begun = time.monotonic()
            standby, started = _answer(link.execute(_ASK))
            if not standby:
                record({"node": node, "started": started, "begun": begun, "ended": time.monotonic()})
        except psycopg.Error:
            _close(link)
            link = None


def _answer(cursor: psycopg.Cursor[tuple[Any, ...]]) -> tuple[Any, ...]:
    row = cursor.fetchone()
    assert row
    return row


def _close(link: Link | None) -> None:
    if link is not None:
        link.close()


def main(role: str, path: str) -> None:
    """Start a thread for each client, and exit at the end of standard input."""
    config = json.loads(sys.stdin.readline())
    addresses: dict[str, tuple[str, int]] = config["addresses"]
    nodes = {(host, port): name for name, (host, port) in addresses.items()}
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    def record(line: dict[str, Any]) -> None:
        os.write(file, (json.dumps(line) + "\n").encode())

    def to(names: list[str], kind: type[Link], session: str = "any") -> Callable[[], Link]:
        hosts, ports = (",".join(str(addresses[name][part]) for name in names) for part in (0, 1))
        parameters = {**config["login"], **_KEEPALIVE, "host": hosts, "port": ports, "target_session_attrs": session}
        parameters = {**parameters, "application_name": "haop test"}  # else its writes to standbys are a finding
        return lambda: kind.connect(**parameters, autocommit=True, connect_timeout=2, gssencmode="disable")

    threads: list[threading.Thread] = []
    if role == "observer":
        threads += [
            threading.Thread(target=watch, args=(record, name, to([name], TimeoutConnection)), daemon=True)
            for name in addresses
        ]
    elif role == "heavy":
        connect = to(list(addresses), TimeoutConnection, "read-write")
        threads.append(threading.Thread(target=rewrite, args=(record, connect), daemon=True))
    else:
        rows = itertools.count(1)
        clients = [(to(list(addresses), TimeoutConnection, "read-write"), False) for _ in range(_APPLICATIONS)]
        # One direct client per node, without a timeout: a commit that a node acknowledges after a freeze counts too.
        clients += [(to([name], psycopg.Connection), True) for name in addresses]
        for connect, persistent in clients:
            work = threading.Thread(
                target=write, args=(record, rows, connect, nodes), kwargs={"persistent": persistent}, daemon=True
            )
            threads.append(work)
    for thread in threads:
        thread.start()
    sys.stdin.read()
    os._exit(0)  # a client may wait for a server that never answers


if __name__ == "__main__":
    main(*sys.argv[1:])
