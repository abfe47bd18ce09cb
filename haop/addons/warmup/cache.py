"""Lists the primary's cached pages with pg_buffercache, and loads them on a standby with pg_prewarm.

Neither extension is installed. Their C functions are declared as temporary functions on the primary. These are
replicated like any others, and PostgreSQL drops them when the session ends, also if haop is killed.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

import psycopg
from psycopg import sql
from psycopg.rows import class_row

from haop.clients.postgres.connection import BoundedConnection, Login, connected, query
from haop.model.service import Endpoint
from haop.system.waiting import wait_until

_LEAST_BYTES = 64 * 2**20  # a smaller cache is full again in a moment
_LEAST_BYTES_OF_DATABASE = 8 * 2**20  # less is hardly more than its catalogs
_BATCH_PAGES = 1024
_LIST_SECONDS, _BATCH_SECONDS, _REPLAY_SECONDS = 60.0, 15.0, 30.0
# The declarations wait for no standby and fire no ordinary event trigger. A table that is locked is left out.
_SESSION = {"synchronous_commit": "local", "session_replication_role": "replica", "lock_timeout": "100ms"}


class Batch(NamedTuple):
    """Cached pages of one file of a table or an index."""

    database: str
    tablespace: int
    filenode: int
    fork: str
    pages: list[int]


def is_worth_warming(standby: BoundedConnection) -> bool:
    """Whether the cache and the data are large enough, and the server has both extensions."""
    standby.answer_seconds = _BATCH_SECONDS
    return standby.execute(query("addons/warmup/worthwhile"), [_LEAST_BYTES]).fetchone() == (True,)


def warm(primary: Endpoint, standby: Endpoint, admin: Login, say: Callable[[str], None]) -> None:
    """Load the pages, for as long as that makes progress.

    Raises:
        HaopError: a server did not answer, or the standby does not replay.
    """
    admin = replace(admin, session={**admin.session, **_SESSION})
    with connected(primary, admin, answer_seconds=_LIST_SECONDS) as connection:
        connection.execute(query("addons/warmup/declare"))
        limits = {"least": _LEAST_BYTES_OF_DATABASE, "batch": _BATCH_PAGES}
        batches = (
            connection.cursor(row_factory=class_row(Batch)).execute(query("addons/warmup/cached"), limits).fetchall()
        )
    done, total = 0, sum(len(batch.pages) for batch in batches)
    for database, those in groupby(batches, attrgetter("database")):
        for pages in _load(primary, standby, replace(admin, database=database), list(those)):
            done += pages
            say(f"{done:,} of {total:,} pages")


def _load(primary: Endpoint, standby: Endpoint, login: Login, batches: Sequence[Batch]) -> Iterator[int]:
    """Load the batches of one database; yields the size of each."""
    with (
        connected(primary, login, answer_seconds=_BATCH_SECONDS) as source,
        connected(standby, login, answer_seconds=_BATCH_SECONDS) as target,
    ):
        load = sql.SQL(query("addons/warmup/load")).format(schema=sql.Identifier(_declare(source, target)))
        for batch in batches:
            # The warm-up ends with the primary: it would slow the standby's promotion.
            source.execute("SELECT")
            # The table is locked, or was truncated since the list was made.
            with suppress(psycopg.errors.LockNotAvailable, psycopg.DataError, psycopg.InternalError):
                target.execute(load, batch._asdict())
            yield len(batch.pages)


def _declare(source: BoundedConnection, target: BoundedConnection) -> str:
    """Declare the functions, and wait until the standby has them. Returns the name of their schema."""
    source.execute(query("addons/warmup/declare"))
    ((schema, written),) = source.execute("SELECT pg_my_temp_schema()::regnamespace::text, pg_current_wal_lsn()")
    wait_until(
        lambda: target.execute("SELECT WHERE pg_last_wal_replay_lsn() >= %s::pg_lsn", [written]).rowcount,
        deadline=_REPLAY_SECONDS,
        pause=0.02,
        waiting_for="the standby's replay",
    )
    return str(schema)
