"""Probes every server, and Redis, within a time limit, even if some of them hang.

A process runs one check at a time. Requests during the check, and for one second after its start, share its result.
Each server has its own thread; one that has not answered in time is unknown.
"""

import os
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any, TypeVar

import psycopg
from django.core.cache import caches
from django.core.cache.backends.redis import RedisCache
from django.db import connections
from django.db.utils import Error
from psycopg.abc import PQGen
from psycopg.rows import TupleRow, dict_row

from haop.django import conf, reading
from haop.django.config import DEFAULT, REPLICA
from haop.django.connection import for_host, probe_startup, route_of
from haop.django.health import PRIMARY, STANDBY, Health, Server
from haop.django.routes import ROUTES, host_and_port
from haop.model.status import NoAnswer

T = TypeVar("T")
_VALID_SECONDS = 1.0
_DJANGO_PARAMETERS = {"context", "cursor_factory", "prepare_threshold"}
# A standby that has replayed all received WAL has a lag of 0 seconds, also on an idle cluster. Its timeline is that of
# the WAL receiver (NULL without pg_read_all_stats), because the control file lags behind a promotion.
_STATE = """
SELECT pg_is_in_recovery() AS standby, current_setting('cluster_name') AS name,
       pg_postmaster_start_time()::text AS started_at,
       CASE WHEN pg_is_in_recovery() THEN (SELECT received_tli FROM pg_stat_wal_receiver)
            ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int END AS timeline,
       (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END
        - '0/0')::bigint AS position,
       CASE WHEN NOT pg_is_in_recovery() THEN NULL
            WHEN pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn() THEN 0
            ELSE extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp()) END::float8 AS lag_seconds
"""


class _BoundedConnection(psycopg.Connection[TupleRow]):
    """A connection on which no query takes longer than `seconds`."""

    seconds = 1.0

    def wait(self, gen: PQGen[T], interval: float = 0.1, timeout: float | None = None) -> T:
        return super().wait(gen, interval, self.seconds if timeout is None else timeout)


class Prober:
    """Runs the checks of this process, and shares their results."""

    def __init__(self) -> None:
        self.reset()
        os.register_at_fork(after_in_child=self.reset)

    def reset(self) -> None:
        """After a fork: a running check belongs to the parent process."""
        self._lock = threading.Lock()
        self._check: Future[Health] | None = None
        self._started = 0.0

    def health(self) -> Health:
        """The current health, or that of the last second."""
        with self._lock:
            check = self._check
            if check is None or (check.done() and time.monotonic() - self._started > _VALID_SECONDS):
                self._started = time.monotonic()
                check = self._check = _in_a_thread(partial(_check_all, float(conf.value("HAOP_HEALTH_SECONDS"))))
        return check.result()


def _check_all(deadline: float) -> Health:
    """Check all servers and Redis at once, within `deadline` seconds."""
    single, aliases = not reading.is_active(), _redis_caches()
    if aliases:  # Django imports the client at its first use, which on a busy machine takes all of the time limit.
        with suppress(ImportError):
            import_module("redis")
    databases = {DEFAULT: _in_a_thread(_check_default)} if single else _check_servers(deadline)
    redis_caches = [_in_a_thread(partial(_cache_answers, alias)) for alias in aliases]
    checks: list[Future[Any]] = [*databases.values(), *redis_caches]
    wait(checks, timeout=deadline)
    late = f"no answer within {deadline:g} s"
    servers = tuple(
        check.result() if check.done() else Server(host=host, error=late) for host, check in databases.items()
    )
    redis = all(check.done() and check.result() for check in redis_caches) if redis_caches else None
    return Health(servers=servers, redis=redis, single=single)


def _check_servers(deadline: float) -> dict[str, Future[Server]]:
    parameters = {alias: _parameters(alias) for alias in (DEFAULT, REPLICA)}
    addresses = dict.fromkeys(address for alias in parameters.values() for address in route_of(alias).hosts)
    check = partial(_check_server, parameters[DEFAULT], deadline)
    return {host_and_port(address): _in_a_thread(partial(check, address)) for address in addresses}


def _check_default() -> Server:
    """Check the only database of a project without a cluster."""
    try:
        with connections[DEFAULT].cursor() as cursor:
            cursor.execute("SELECT 1")
    except Error as error:
        return Server(host=DEFAULT, error=str(error).splitlines()[0])
    finally:
        connections[DEFAULT].close()  # it belongs to this thread
    return Server(host=DEFAULT, role=PRIMARY)


def _parameters(alias: str) -> dict[str, Any]:
    parameters: dict[str, Any] = connections[alias].get_connection_params()
    return parameters


def _check_server(parameters: Mapping[str, Any], deadline: float, address: tuple[str, str]) -> Server:
    started = time.monotonic()
    single = {key: value for key, value in for_host(parameters, address).items() if key not in _DJANGO_PARAMETERS}
    single |= {"target_session_attrs": "any", "application_name": "haop-health"}
    try:
        with _BoundedConnection.connect(**single) as connection:
            connection.seconds = deadline
            # A standby refuses serializable transactions.
            connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
            row = connection.cursor(row_factory=dict_row).execute(_STATE).fetchone() or {}
    except psycopg.Error as error:
        reason = (str(error).strip().splitlines() or [type(error).__name__])[0]
        answer = probe_startup(single) if ROUTES.have_used(address) else None
        denied = answer is not None and answer.kind is NoAnswer.DENIED
        return Server(host=host_and_port(address), error=reason, full=denied)
    role = STANDBY if row.pop("standby") else PRIMARY
    latency = round((time.monotonic() - started) * 1000, 1)
    return Server(host=host_and_port(address), role=role, latency_ms=latency, **row)


def _redis_caches() -> list[str]:
    return [alias for alias in caches.settings if isinstance(caches[alias], RedisCache)]


def _cache_answers(alias: str) -> bool:
    try:
        caches[alias].get("haop-health")
    except Exception:  # noqa: BLE001 - each Redis client has its own errors
        return False
    return True


def _in_a_thread[T](work: Callable[[], T]) -> Future[T]:
    """Run `work` in a daemon thread, which does not delay the exit of the process."""
    result: Future[T] = Future()

    def run() -> None:
        try:
            result.set_result(work())
        except BaseException as error:  # noqa: BLE001 - result() raises it
            result.set_exception(error)

    threading.Thread(target=run, name="haop-health", daemon=True).start()
    return result


PROBER = Prober()
