"""Settings of a running server: reloads them, lists those that need a restart, changes `primary_conninfo`."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from psycopg import ProgrammingError
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from haop.clients.postgres.connection import BoundedConnection, Login, connected, query
from haop.errors import DeadlineExceeded, HaopError
from haop.model.service import Endpoint
from haop.model.settings import PendingSetting
from haop.system.waiting import wait_until

_RELOAD_SECONDS = 15.0
_WRITE_SECONDS = 5.0
# An error without a file: a setting that needs a restart was removed from all files (guc-file.l); not a real error.
_CONFIG_ERRORS = """
SELECT sourcefile || ': ' || error FROM pg_file_settings
WHERE error IS NOT NULL AND NOT applied AND sourcefile IS NOT NULL
    AND coalesce(lower(name), '') NOT IN (SELECT lower(name) FROM pg_settings WHERE context = 'postmaster')
UNION ALL
SELECT 'pg_hba.conf, line ' || line_number || ': ' || error FROM pg_hba_file_rules WHERE error IS NOT NULL
"""
_NEW_SESSION = "SELECT name, pg_catalog.current_setting(name) FROM pg_catalog.pg_settings WHERE context <> 'internal'"
# Settings that a session needs to answer queries at all.
_REQUIRED_SETTINGS = ("client_encoding", "default_transaction_isolation", "event_triggers", "role", "statement_timeout")


def is_stale(connection: BoundedConnection) -> bool:
    """Return whether the server's configuration files may have changed since it loaded them.

    It needs no new session.
    """
    return bool(connection.execute(query("stale")).fetchall()[0][1])


def reload_stale(endpoint: Endpoint, login: Login) -> tuple[PendingSetting, ...]:
    """Reload a server's configuration if its files have changed since the last load; returns the changed settings.

    Raises:
        ConnectionFailed: the server did not answer.
        HaopError: the server rejects the files; with the reason.
    """
    with connected(endpoint, login) as connection:
        row = connection.execute(query("stale")).fetchone()
        assert row is not None
        before, stale = row
        if not stale:
            return ()
        values = _values(endpoint, login)
        connection.execute("SELECT pg_reload_conf()")

    def reloaded() -> Mapping[str, str] | None:
        # A new session each time: it starts with the server's current settings.
        with connected(endpoint, login) as connection:
            if wrong := configuration_error(connection):
                hint = "compare the files with haop.toml: haop render --check"
                raise HaopError(f"the server at {endpoint} rejects its settings: {wrong}", hint=hint)
            loaded = connection.execute("SELECT pg_conf_load_time()").fetchone()
        return _values(endpoint, login) if loaded and loaded[0] > before else None

    now = wait_until(
        reloaded, deadline=_RELOAD_SECONDS, pause=0.01, waiting_for=f"the server at {endpoint} to reload its settings"
    )
    return tuple(
        PendingSetting(name, values.get(name, ""), value) for name, value in now.items() if values.get(name) != value
    )


def configuration_error(connection: BoundedConnection) -> str | None:
    """Return why the server cannot load its configuration files; None if it can."""
    row = connection.execute(_CONFIG_ERRORS).fetchone()
    return row[0] if row else None


def pending_restart(endpoint: Endpoint, login: Login) -> tuple[PendingSetting, ...]:
    """Return the settings that take effect only after a restart of the server.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, login) as connection:
        return read_pending(connection)


def read_pending(connection: BoundedConnection) -> tuple[PendingSetting, ...]:
    """Return the settings that need a restart, over an open connection.

    Reads again while Patroni is rewriting postgresql.conf: all settings would seem removed.

    Whoever has read the empty file, this session or the server, keeps their `pending_restart` until it has read the
    whole file. So only an answer that repeats counts.
    """
    rows: list[tuple[Any, ...]] = []

    def is_written() -> bool:
        previous = rows.copy()
        rows[:] = connection.execute(query("pending"))
        return rows == previous and not any(unwritten for *_, unwritten in rows)

    with suppress(DeadlineExceeded):  # the file really lacks the settings
        wait_until(is_written, deadline=_WRITE_SECONDS, waiting_for="postgresql.conf to be written")
    return tuple(PendingSetting(name, current, wanted) for name, current, wanted, _ in rows)


def files_have_values(endpoint: Endpoint, login: Login, wanted: Mapping[str, str]) -> bool:
    """Return whether the server's configuration files have the `wanted` values, in effect or not."""
    last = "SELECT name, setting FROM pg_file_settings WHERE name = ANY(%s) ORDER BY seqno"
    with connected(endpoint, login) as connection:
        return dict(connection.execute(last, [[*wanted]]).fetchall()) == dict(wanted)


def replay_paused(endpoint: Endpoint, login: Login) -> bool:
    """Return whether replay is paused on a standby: on request, or because a setting is lower than on its primary."""
    with connected(endpoint, login) as connection:
        row = connection.execute("SELECT pg_get_wal_replay_pause_state() = 'paused'").fetchone()
        return bool(row and row[0])


def _values(endpoint: Endpoint, login: Login) -> Mapping[str, str]:
    """Return the settings of an ordinary new session, without those that haop sets for its own sessions."""
    only = {name: login.session[name] for name in _REQUIRED_SETTINGS if name in login.session}
    with connected(endpoint, replace(login, session=only)) as connection:
        return dict(connection.execute(_NEW_SESSION))


def with_user(conninfo: str, user: str, database: str) -> str | None:
    """Return the same connection string with that role and database; None if it has both, or is empty.

    A standby needs the database to copy logical slots. An earlier release named none.

    >>> with_user("host=a user=replicator", "follower", "postgres")
    'user=follower host=a dbname=postgres'
    >>> with_user("host=a user=replicator dbname=postgres", "replicator", "postgres")
    """
    parameters = conninfo_to_dict(conninfo)
    if not parameters or (parameters.get("user", user) == user and parameters.get("dbname") == database):
        return None
    return make_conninfo("", **{**parameters, "user": user, "dbname": database})


def with_endpoint(conninfo: str, endpoint: Endpoint) -> str:
    """Return the same connection string with another server.

    >>> with_endpoint("host=a port=1 user=replicator", Endpoint("b", 2))
    'host=b port=2 user=replicator'
    """
    parameters = {key: value for key, value in conninfo_to_dict(conninfo).items() if key not in {"host", "port"}}
    return make_conninfo("", host=endpoint.host, port=endpoint.port, **parameters)


def endpoint_in(conninfo: str) -> Endpoint | None:
    """Return the server in a connection string; None if it names none or several.

    >>> endpoint_in("host=a port=1 user=replicator"), endpoint_in("user=replicator"), endpoint_in("no conninfo")
    (Endpoint(host='a', port=1), None, None)
    """
    try:
        found = conninfo_to_dict(conninfo)
        return Endpoint(str(found["host"]), int(str(found.get("port", 5432))))
    except ProgrammingError, KeyError, ValueError:
        return None


def upstream_in(settings: str) -> Endpoint | None:
    r"""Return the server that a standby follows, from its `postgresql.auto.conf`; None if unknown.

    >>> upstream_in("primary_conninfo = 'host=a port=1 passfile=''/a b'' user=me'\nprimary_slot_name = 'db2'\n")
    Endpoint(host='a', port=1)
    """
    found = re.findall(r"(?m)^primary_conninfo\s*=\s*'((?:[^']|'')*)'", settings)
    return endpoint_in(found[-1].replace("''", "'")) if found else None
