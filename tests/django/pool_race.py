"""One request for a pooled connection, held at a chosen point until the kit has closed its pool.

    python -m tests.django.pool_race POINT

Prints "ready", waits for a line on standard input, makes the request, and prints its outcome.
"""

import sys
import time
from contextlib import suppress
from unittest import mock

import django
import psycopg
from django.db import OperationalError, connection
from django.db.backends.postgresql.base import DatabaseWrapper
from psycopg_pool import ConnectionPool

from haop.django.connection import ClusterConnection
from haop.django.postgresql.base import _close_pool
from haop.system.waiting import wait_until


def await_closed(pool):
    wait_until(lambda: pool.closed, deadline=30, pause=0.01, waiting_for="the pool to be closed")


def find_server_dead(_):
    """Simulate another request that finds the server dead."""
    pool = connection.pool
    with suppress(psycopg.OperationalError):
        ClusterConnection.connect(**connection.get_connection_params())
    assert connection.route.down
    await_closed(pool)


def close_after_short_outage(pool):
    """The route went down, and is up again when the request checks it."""
    _close_pool(connection.alias)
    await_closed(pool)


def once(owner, name, *, before=None, after=None):
    original = getattr(owner, name)

    def held(self, *args, **kwargs):
        patch.stop()
        if before:
            before(self)
        result = original(self, *args, **kwargs)
        if after:
            after(self)
        return result

    patch = mock.patch.object(owner, name, held)
    patch.start()


def main(point):
    django.setup()
    if point != "opening":
        connection.ensure_connection()
    if point in {"replacing", "checking"}:
        connection.close()  # back into the pool, where it loses its server
    else:
        connection.connection = None  # in use by another request
    print("ready", flush=True)
    sys.stdin.readline()
    match point:
        case "replacing" | "checking":
            once(ConnectionPool, "_putconn", after=await_closed)
        case "entering":
            once(DatabaseWrapper, "get_new_connection", before=find_server_dead)
        case "opening":
            once(ConnectionPool, "open", before=find_server_dead)
        case "queueing":
            once(ConnectionPool, "_getconn_unchecked", before=find_server_dead)
        case "recovered":
            once(ConnectionPool, "getconn", before=close_after_short_outage)
    started = time.monotonic()
    try:
        connection.ensure_connection()
    except OperationalError as error:
        waited = time.monotonic() - started >= connection.pool.timeout
        print("waited until the timeout" if waited else type(error.__cause__).__name__)
    else:
        print("connected")


if __name__ == "__main__":
    main(sys.argv[1])
