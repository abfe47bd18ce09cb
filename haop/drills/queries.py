"""The SQL of drills: the tables that their clients write to, and faults injected through a server's port.

The superuser owns the tables. Another owner could add a view, a trigger or a policy, whose functions would run with the
rights of the role that reads the table. The application's role can write to them, but the drill counts only its own
rows and list entries: each carries a keyed hash (`proof`) that only this process can compute. That role can still
remove and re-add list entries, and change balances: it can spoil a drill, but gains no privilege.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from hashlib import blake2b
from secrets import token_bytes
from typing import NamedTuple

from psycopg import sql

from haop.clients.postgres import replication
from haop.clients.postgres.connection import BoundedConnection, Login, Unanswered, connected, open_session, query
from haop.errors import ConnectionFailed
from haop.model.lsn import Lsn
from haop.model.service import Endpoint
from haop.model.status import FULL

# Every statement returns the server's name, and writes also return the LSN. Names are schema-qualified because the
# application's role could shadow functions and operators.
_NAME_AND_LSN = "pg_catalog.current_setting('cluster_name'), pg_catalog.pg_current_wal_insert_lsn()"
INSERT = f"INSERT INTO haop_drill.writes VALUES (%s, %s) RETURNING {_NAME_AND_LSN}"  # noqa: S608 - constant
SELECT = "SELECT pg_catalog.current_setting('cluster_name') FROM haop_drill.writes LIMIT 1"
ROWS = "SELECT id, proof FROM haop_drill.writes"
_APPEND = (
    "INSERT INTO haop_drill.lists AS list VALUES (%s, ARRAY[%s, %s]::pg_catalog.int8[]) ON CONFLICT (id) "  # noqa: S608
    f"DO UPDATE SET items = pg_catalog.array_cat(list.items, excluded.items) RETURNING {_NAME_AND_LSN}, items"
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
_PRIVILEGES = (
    "USAGE ON SCHEMA haop_drill",
    "INSERT, SELECT (id) ON haop_drill.writes",
    "INSERT, SELECT, UPDATE (items) ON haop_drill.lists",
    "SELECT, UPDATE (balance) ON haop_drill.accounts",
)
_KEY = token_bytes(32)


class LedgerContents(NamedTuple):
    """The rows, lists and balances read back after a drill."""

    rows: frozenset[int]
    lists: Mapping[int, Sequence[int]]
    balances: tuple[int, int]


def row(number: int, table: bytes = b"writes") -> tuple[int, int]:
    """The parameters of `INSERT`: the id and its proof. The proof of a list entry is not valid for a row."""
    proof = blake2b(number.to_bytes(8, signed=True), key=_KEY, digest_size=8, person=table).digest()
    return number, int.from_bytes(proof, signed=True)


def transaction(number: int, lists: Sequence[int]) -> str:
    """Statements that append a number to lists, and transfer 1. Sent together they are one transaction.

    Each append also returns the whole list; see `own_entries`.
    """
    appends = [_APPEND % (each, *row(number, b"lists")) for each in lists]
    return ";\n".join([*appends, _TRANSFER % (-1, 1), _TRANSFER % (1, 2)])


def own_rows(found: Iterable[Sequence[int]]) -> frozenset[int]:
    """The ids of the rows in a result of `ROWS` that this process has written."""
    return frozenset(number for number, proof in found if (number, proof) == row(number))


def own_entries(items: Sequence[int]) -> tuple[int, ...]:
    """The ids that this process has appended to a list; foreign entries are skipped at any offset."""
    found, index = [], 0
    while index + 1 < len(items):
        number, proof = items[index : index + 2]
        if (number, proof) == row(number, b"lists"):
            found.append(number)
            index += 1
        index += 1
    return tuple(found)


def make_ledger(endpoint: Endpoint, admin: Login, database: str, client: str) -> Lsn:
    """Create empty tables in which the role `client` can write; returns the WAL position."""
    with connected(endpoint, replace(admin, database=database), answer_seconds=10) as connection:
        with connection.transaction():  # otherwise another role could create the schema after the DROP
            _drop(connection)
            connection.execute(_TABLES)
            for privilege in _PRIVILEGES:
                connection.execute(sql.SQL(f"GRANT {privilege} TO {{}}").format(sql.Identifier(client)))
        return replication.flush_lsn(connection)


def read_ledger(endpoint: Endpoint, admin: Login, database: str) -> LedgerContents:
    """Read back the rows and list entries that this process has written, and the balances."""
    with connected(endpoint, replace(admin, database=database), answer_seconds=60) as connection:
        rows = own_rows(connection.execute(ROWS))
        # One statement, so that balances and lists come from the same snapshot.
        both = connection.execute("""
            SELECT balances, id, items
            FROM (SELECT array_agg(balance ORDER BY id) AS balances FROM haop_drill.accounts) AS accounts
            LEFT JOIN haop_drill.lists ON true""").fetchall()
        lists = {number: own_entries(items) for _, number, items in both if number is not None}
        debit, credit = both[0][0]
        return LedgerContents(rows, lists, (debit, credit))


def drop_ledger(endpoint: Endpoint, admin: Login, database: str) -> Lsn:
    """Drop the tables and their schema; returns the WAL position."""
    with connected(endpoint, replace(admin, database=database), answer_seconds=60) as connection:
        connection.execute("SET synchronous_commit = local")  # the synchronous standbys may not have come back
        _drop(connection)
        return replication.flush_lsn(connection)


def _drop(connection: BoundedConnection) -> None:
    connection.execute(query("drills/end_readers"))
    connection.execute("DROP SCHEMA IF EXISTS haop_drill CASCADE")


def kill_session(endpoint: Endpoint, admin: Login) -> None:
    """Open a session and SIGKILL its backend. The postmaster then terminates all sessions and runs crash recovery."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as victim:
        _run_program(endpoint, admin, f"kill -9 {victim.info.backend_pid}")


def crash_server(endpoint: Endpoint, admin: Login) -> None:
    """Send SIGQUIT to the postmaster (immediate shutdown, no checkpoint); the runtime sees a crash."""
    _run_program(endpoint, admin, "kill -QUIT $(head -n 1 postmaster.pid)")


def kill_patroni(endpoint: Endpoint, admin: Login) -> None:
    """Kill the node's Patroni process, which makes its container exit."""
    # The brackets keep grep from matching this shell's own command line.
    found = "grep -l '[/]patroni' /proc/[0-9]*/cmdline"
    _run_program(endpoint, admin, f"kill -9 $({found} | cut -d/ -f3 | grep -vx 1)")


def _run_program(endpoint: Endpoint, admin: Login, command: str) -> None:
    """Run a command as the server's user, in its data directory; the answer may be lost with the session."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as connection:
        connection.execute(sql.SQL("COPY (SELECT) TO PROGRAM {}").format(sql.Literal(command)))


def terminate_wal_senders(endpoint: Endpoint, admin: Login) -> int:
    """Terminate all WAL senders; returns their number, or 0 if the server is unreachable."""
    with suppress(ConnectionFailed), connected(endpoint, admin) as connection:
        return len(connection.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_replication").fetchall())
    return 0


def exhaust_connections(endpoint: Endpoint, login: Login, stack: ExitStack) -> None:
    """Open connections until the server refuses one; `stack` closes them."""
    with suppress(ConnectionFailed):
        while True:
            stack.enter_context(open_session(endpoint, login, name="haop drill"))


def free_connections(endpoint: Endpoint, admin: Login) -> int | None:
    """The number of free connection slots for non-superusers; None if the server does not answer."""
    try:
        with connected(endpoint, admin) as connection:
            found = connection.execute(query("drills/free_connections")).fetchone()
    except Unanswered as error:
        return 0 if error.code == FULL else None  # even the reserved slots are taken
    return int(found[0]) if found else None
