"""Asks the primary what it has besides WAL, and the standbys which of that they have, too. Changes nothing."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace

import psycopg

from haop.addons.unreplicated import statistics
from haop.agent import maintenance
from haop.clients.postgres import stats
from haop.clients.postgres.connection import BoundedConnection, Unanswered, connected, query
from haop.core.accounts import Accounts
from haop.model.status import Reachable

_SECONDS = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Own:
    """What WAL does not replicate of one server: ALTER SYSTEM settings, physical slots and files."""

    node: str
    settings: Mapping[str, str] = field(repr=False)  # of ALTER SYSTEM; a value may hold a password
    slots: Mapping[str, bool]  # the physical ones: whether each is active
    sizes: Mapping[str, int | None]  # of the files that the databases name; None: missing, or unreadable


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    """The primary and the standbys that could take its place."""

    objects: Mapping[str, Sequence[str]]  # the primary's, by the kinds of the queries in sql/
    files: Mapping[str, str]  # for each path, an object that reads it
    primary: Own
    standbys: Sequence[Own]
    unexamined: Mapping[str, str]  # why, for each database that did not answer


def survey(primary: Reachable, standbys: Iterable[Reachable], accounts: Accounts) -> Survey:
    """Examine every database of the primary, then each server.

    Raises:
        Unanswered: a server did not answer.
    """
    with _connected(primary, accounts) as connection:
        databases = statistics.databases(connection)
        rows = connection.execute(query("addons/unreplicated/server")).fetchall()
    files: dict[str, str] = {}
    unexamined = {}
    for database in databases:
        try:
            with _connected(primary, accounts, database) as connection:
                rows += _objects(connection, primary, database)
                files.update(connection.execute(query("addons/unreplicated/files")).fetchall())
        except Unanswered as error:
            unexamined[database] = error.message
    objects = defaultdict(list)
    for kind, name in dict.fromkeys(rows):
        objects[kind].append(name)
    return Survey(
        objects=dict(objects),
        files=files,
        primary=_own(primary, accounts, files),
        standbys=[_own(standby, accounts, files) for standby in standbys],
        unexamined=unexamined,
    )


def _connected(
    node: Reachable, accounts: Accounts, database: str = maintenance.DATABASE
) -> AbstractContextManager[BoundedConnection]:
    if database == accounts.admin.database:
        return accounts.sessions.connected(node.endpoint, accounts.admin, answer_seconds=_SECONDS)
    return connected(node.endpoint, replace(accounts.admin, database=database), answer_seconds=_SECONDS)


def _objects(connection: BoundedConnection, primary: Reachable, database: str) -> list[tuple[str, str]]:
    rows = connection.execute(query("addons/unreplicated/database")).fetchall()
    rows += [("uncounted table", name) for name in statistics.uncounted(connection, primary)]
    if ("extension", "pg_cron") in rows:
        rows += connection.execute(query("addons/unreplicated/cron")).fetchall()
    return [(kind, f"{database}.{name}" if kind.endswith(("table", "sequence")) else name) for kind, name in rows]


def _own(node: Reachable, accounts: Accounts, paths: Iterable[str]) -> Own:
    with _connected(node, accounts) as connection:
        return Own(
            node=node.name,
            settings=dict(connection.execute(query("addons/unreplicated/altered")).fetchall()),
            slots={slot.name: slot.active for slot in stats.slots(connection) if slot.physical},
            sizes={path: _size(connection, path) for path in paths},
        )


def _size(connection: BoundedConnection, path: str) -> int | None:
    try:
        row = connection.execute("SELECT size FROM pg_stat_file(%s, true) WHERE NOT isdir", [path]).fetchone()
    except psycopg.Error as error:
        if not error.sqlstate:  # the server did not answer
            raise
        return None
    return row[0] if row else None
