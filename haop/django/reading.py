"""Chooses the database for a read: before it is sent, and again if its server is lost."""

from collections.abc import Collection
from typing import Any, cast

from django.core.exceptions import SynchronousOnlyOperation
from django.db import connections
from django.db.models import Model, QuerySet
from django.db.utils import Error

from haop.django import conf
from haop.django.config import DEFAULT, REPLICA
from haop.django.outages import ConnectionDenied, RouteDown, sqlstate
from haop.django.routes import ANY, Route
from haop.django.scope import asks_replica, scope

REPLICA_HINT = "from_replica"  # for the router

_CURRENT_POSITION = "SELECT pg_current_wal_insert_lsn()"
_CONFLICT = "40001"  # a standby cancelled the query because it blocked replay
_REPLAYED = "SELECT NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= %s::pg_lsn"


def is_active() -> bool:
    """Whether the kit is active: the database is a cluster, and does not belong to a test runner."""
    primary: Any = connections[DEFAULT]
    return hasattr(type(primary), "route") and not primary.under_test


def alias_for(*, asked: bool) -> str | None:
    """The alias for a read; None if the kit is inactive.

    Args:
        asked: whether the application wants to read from a standby.
    """
    primary: Any = connections[DEFAULT]
    if (route := getattr(primary, "route", None)) is None or primary.under_test:
        return None
    if primary.in_atomic_block:
        return DEFAULT
    if asked or asks_replica():
        return REPLICA if may_use_replica() else DEFAULT
    if route.down and conf.falls_back() and not scope().wrote:
        return _mark_stale(REPLICA)
    return DEFAULT


def from_replica[M: Model](queryset: QuerySet[M]) -> QuerySet[M]:
    """The same queryset, read from a standby if it has all writes of this client, else from the primary.

    The choice is made when the queryset reads. Querysets of other databases are not changed.
    """
    copy: Any = queryset.all()
    if copy._db in {DEFAULT, REPLICA}:  # noqa: SLF001 - there is no other way to undo `using()`
        copy._db = None  # noqa: SLF001
    copy._hints = {**copy._hints, REPLICA_HINT: True}  # noqa: SLF001 - Django passes them to its routers
    return cast("QuerySet[M]", copy)


def may_use_replica() -> bool:
    """Whether a standby has all writes of this client. Costs one query for each read until that is certain."""
    client = scope()
    primary: Any = connections[DEFAULT]
    replica: Any = connections[REPLICA]
    try:
        if written_position() is None:
            return replica.route.down is None
        with replica.cursor() as cursor:
            replica.next_is_read = True
            cursor.execute(_REPLAYED, [client.written])
            if cursor.fetchone()[0]:
                if _is_the_only_standby(primary.route, replica.route):
                    client.written = None
                return True
    except Error, SynchronousOnlyOperation:  # a coroutine cannot run this query
        return False
    if primary.route.down and conf.falls_back() and not client.wrote:
        client.stale = True
        return True
    return False


def _is_the_only_standby(primary: Route, replica: Route) -> bool:
    """Whether there is no other standby: the next connection could use one that lacks the writes."""
    has_primary = primary.wants == ANY or not {*replica.hosts}.isdisjoint(primary.hosts)  # a pooler hides its host
    return len({*replica.hosts}) - has_primary <= 1


def written_position() -> str | None:
    """The WAL position that a standby must have replayed to have all writes of this client; None: every standby has.

    If the position of its last writes is unknown, the current position of the primary is used.

    Raises:
        Error: the client wrote, and the primary cannot report its position.
    """
    client = scope()
    if client.position_unknown:
        primary, replica = (cast("Any", connections[alias]) for alias in (DEFAULT, REPLICA))
        if primary.route.wants == ANY and replica.route is primary.route:  # a single server, without standbys
            return None
        with primary.cursor() as cursor:
            primary.next_is_read = True
            cursor.execute(_CURRENT_POSITION)
            client.written, client.position_unknown = cursor.fetchone()[0], False
    return client.written


def alias_for_retry(connection: Any, error: Exception, excluded: Collection[str] = ()) -> str | None:
    """The alias on which to repeat a failed read; None if it must not be repeated.

    A transaction does not change servers. A request that has written something reads only from the primary.

    Args:
        connection: the connection on which the read failed.
        error: the error of that read.
        excluded: aliases that were retried already: a server that is stopping may still accept connections.
    """
    down = isinstance(error.__cause__, RouteDown)
    if connection.in_atomic_block or (connection.connection is not None and not connection.autocommit):
        return None
    conflict = connection.alias == REPLICA and sqlstate(error) == _CONFLICT
    denied = isinstance(error.__cause__, ConnectionDenied)
    if connection.has_state or not (down or conflict or denied or connection.is_lost(error)) or scope().wrote:
        return None
    if not (down or conflict or denied) and connection.alias not in excluded and _can_connect(connection.alias):
        return str(connection.alias)
    other = {DEFAULT: REPLICA, REPLICA: DEFAULT}.get(connection.alias)
    if other is None or other in excluded or (other == REPLICA and not conf.falls_back()):
        return None
    if (denied and connections[other].connection is None) or not _can_connect(other):
        return None
    return _mark_stale(other) if other == REPLICA else other


def _mark_stale(alias: str) -> str:
    """Record that the client may miss its own writes on that alias."""
    client = scope()
    client.stale = client.stale or client.position_unknown or client.written is not None
    return alias


def _can_connect(alias: str) -> bool:
    try:
        connections[alias].ensure_connection()
    except Error:
        return False
    return True
