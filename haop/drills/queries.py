"""The SQL of drills: the tables that their clients write to, and faults injected through a server's port.

All belong to the superuser. Another owner could add a view, a trigger or a policy, whose functions would run with the
rights of the role that reads the table. The application's role can write to them, but the drill counts only its own
rows and entries: each of them has a proof that only this process can compute. That role can still remove entries of
lists, add them again, and change balances: it can spoil a drill, and gains nothing by it.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from hashlib import blake2b
from secrets import token_bytes
from typing import NamedTuple

from psycopg import sql

from haop.errors import ConnectionFailed
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.model.status import FULL
from haop.postgres import replication
from haop.postgres.connection import BoundedConnection, Login, Unanswered, connected, opened, query

# All return the name of the server that answers, and those that write the WAL position. The application's role may have
# functions and operators of the same names.
_SAY = "pg_catalog.current_setting('cluster_name'), pg_catalog.pg_current_wal_insert_lsn()"
INSERT = f"INSERT INTO haop_drill.writes VALUES (%s, %s) RETURNING {_SAY}"  # noqa: S608 - constant
SELECT = "SELECT pg_catalog.current_setting('cluster_name') FROM haop_drill.writes LIMIT 1"
ROWS = "SELECT id, proof FROM haop_drill.writes"
_APPEND = (
    "INSERT INTO haop_drill.lists AS list VALUES (%s, ARRAY[%s, %s]::pg_catalog.int8[]) ON CONFLICT (id) "  # noqa: S608
    f"DO UPDATE SET items = pg_catalog.array_cat(list.items, excluded.items) RETURNING {_SAY}, items"
)
_TRANSFER = (
    "UPDATE haop_drill.accounts SET balance = balance OPERATOR(pg_catalog.+) %s WHERE id OPERATOR(pg_catalog.=) %s"
)
_TABLES = """
    CREATE SCHEMA haop_drill;
    CREATE TABLE haop_drill.writes (id bigint PRIMARY KEY, proof bigint NOT NULL);
    CREATE TABLE haop_drill.lists (
        id bigint PRIMARY KEY,
        items bigint[] NOT NULL CHECK (array_ndims(items) = 1 AND array_position(items, NULL) IS NULL)
    );
    CREATE TABLE haop_drill.accounts (id int PRIMARY KEY, balance bigint NOT NULL);
    INSERT INTO haop_drill.accounts VALUES (1, 0), (2, 0)"""
_RIGHTS = (
    "USAGE ON SCHEMA haop_drill",
    "INSERT, SELECT (id) ON haop_drill.writes",
    "INSERT, SELECT, UPDATE (items) ON haop_drill.lists",
    "SELECT, UPDATE (balance) ON haop_drill.accounts",
)
_KEY = token_bytes(32)


class Found(NamedTuple):
    """What the clients have written."""

    rows: frozenset[int]
    lists: Mapping[int, Sequence[int]]
    balances: tuple[int, int]


def row(number: int, table: bytes = b"writes") -> tuple[int, int]:
    """The parameters of `INSERT`. What proves an entry of a list proves no row."""
    proof = blake2b(number.to_bytes(8, signed=True), key=_KEY, digest_size=8, person=table).digest()
    return number, int.from_bytes(proof, signed=True)


def transaction(number: int, lists: Sequence[int]) -> str:
    """Statements that append a number to lists, and transfer 1. Sent together they are one transaction.

    The answer to each append also has the whole list; see `own`.
    """
    appends = [_APPEND % (each, *row(number, b"lists")) for each in lists]
    return ";\n".join([*appends, _TRANSFER % (-1, 1), _TRANSFER % (1, 2)])


def own_rows(found: Iterable[Sequence[int]]) -> frozenset[int]:
    """The numbers of the rows that this process has written, of those that `ROWS` found."""
    return frozenset(number for number, proof in found if (number, proof) == row(number))


def own(items: Sequence[int]) -> tuple[int, ...]:
    """The numbers in a list, without what this process has not appended, wherever that stands."""
    found, place = [], 0
    while place + 1 < len(items):
        number, proof = items[place : place + 2]
        if (number, proof) == row(number, b"lists"):
            found.append(number)
            place += 1
        place += 1
    return tuple(found)


def make_ledger(endpoint: Endpoint, admin: Login, database: str, client: str) -> Lsn:
    """Create empty tables in which the role `client` can write; returns the WAL position."""
    with connected(endpoint, replace(admin, database=database), answer_seconds=10) as connection:
        with connection.transaction():  # else another schema could take the place of the one that was dropped
            _drop(connection)
            connection.execute(_TABLES)
            for right in _RIGHTS:
                connection.execute(sql.SQL(f"GRANT {right} TO {{}}").format(sql.Identifier(client)))
        return replication.flushed(connection)


def read_ledger(endpoint: Endpoint, admin: Login, database: str) -> Found:
    """What exists and was written by this process."""
    with connected(endpoint, replace(admin, database=database), answer_seconds=60) as connection:
        rows = own_rows(connection.execute(ROWS))
        # One statement: a transaction that is still running must not end between two.
        both = connection.execute("""
            SELECT balances, id, items
            FROM (SELECT array_agg(balance ORDER BY id) AS balances FROM haop_drill.accounts) AS accounts
            LEFT JOIN haop_drill.lists ON true""").fetchall()
        lists = {number: own(items) for _, number, items in both if number is not None}
        debit, credit = both[0][0]
        return Found(rows, lists, (debit, credit))


def drop_ledger(endpoint: Endpoint, admin: Login, database: str) -> Lsn:
    """Drop the tables and their schema; returns the WAL position."""
    with connected(endpoint, replace(admin, database=database), answer_seconds=60) as connection:
        connection.execute("SET synchronous_commit = local")  # the synchronous standbys may not have come back
        _drop(connection)
        return replication.flushed(connection)


def _drop(connection: BoundedConnection) -> None:
    connection.execute(query("drills/end_readers"))
    connection.execute("DROP SCHEMA IF EXISTS haop_drill CASCADE")


def kill_session(endpoint: Endpoint, admin: Login) -> None:
    """Kill a session of its own with SIGKILL. The server then ends all sessions, and recovers."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as victim:
        _signal(endpoint, admin, f"kill -9 {victim.info.backend_pid}")


def end_server(endpoint: Endpoint, admin: Login) -> None:
    """End the server at once and without a checkpoint, from within: its runtime sees a crash."""
    _signal(endpoint, admin, "kill -QUIT $(head -n 1 postmaster.pid)")


def end_patroni(endpoint: Endpoint, admin: Login) -> None:
    """Kill the Patroni that runs the server, and so its container."""
    # The brackets keep this shell out of its own search.
    found = "grep -l '[/]patroni' /proc/[0-9]*/cmdline"
    _signal(endpoint, admin, f"kill -9 $({found} | cut -d/ -f3 | grep -vx 1)")


def _signal(endpoint: Endpoint, admin: Login, command: str) -> None:
    """Run a command as the server's user, in its data directory; the answer may be lost with the session."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as connection:
        connection.execute(sql.SQL("COPY (SELECT) TO PROGRAM {}").format(sql.Literal(command)))


def end_senders(endpoint: Endpoint, admin: Login) -> int:
    """End the connections of all standbys; returns how many there were, 0 also if the server does not answer."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as connection:
        return len(connection.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication").fetchall())
    return 0


def take_connections(endpoint: Endpoint, login: Login, until: ExitStack) -> None:
    """Open connections until the server refuses one; they are closed with `until`."""
    with suppress(ConnectionFailed):
        while True:
            until.enter_context(opened(endpoint, login, name="haop drill"))


def free_connections(endpoint: Endpoint, admin: Login) -> int | None:
    """How many more clients that are no superuser can connect; None if the server does not say."""
    try:
        with connected(endpoint, admin) as connection:
            found = connection.execute(query("drills/free_connections")).fetchone()
    except Unanswered as error:
        return 0 if error.code == FULL else None  # full also for superusers
    return int(found[0]) if found else None
