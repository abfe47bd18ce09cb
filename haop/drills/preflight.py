"""Checks before a drill (production, running backups, long transactions, free connections), and time estimates."""

import sys
from collections.abc import Collection, Iterable, Sequence
from statistics import median
from typing import NamedTuple

from haop.clients.postgres.connection import Login, connected, query
from haop.core.cluster import Cluster
from haop.core.engines.base import SETTLED_SECONDS
from haop.core.project import Project
from haop.drills import history, queries
from haop.drills.report import Expected, Report
from haop.drills.scenarios.base import Drill
from haop.errors import NoPrimary, Refused
from haop.model.config.hosts import PACES, PatroniTimeouts
from haop.model.service import Endpoint
from haop.model.text import elapsed_seconds, one_line, shortened

_LONGEST_TRANSACTION_SECONDS = 60.0
_SPARE_CONNECTIONS = 5  # a reconnecting client may briefly hold two slots

# Phases of a failover in seconds: best, typical, worst.
_DETECT_EXIT = (0.0, 0.05, 0.5)  # the guard detects that the process has exited
_DETECT_HANG = (1.6, 2.0, 3.0)  # a server that hangs: the guard probes it three times
_FAILOVER = {"local": (0.05, 0.15, 0.7), "compose": (0.1, 0.25, 1.5)}  # fence, promote, reconnect
_WATCHER_FAILOVER = (0.5, 1.5, 4.0)  # Patroni, when the watcher reports that the primary's container has exited
_DEFAULT_SECONDS = {
    "local": 7.0,
    "compose": 12.0,
    "container": 12.0,
    "hosts": 40.0,
}  # default for a drill without earlier runs
_RECENT_RUNS = 5


class _SessionGroup(NamedTuple):
    """Sessions grouped by role and application_name; clients choose the latter freely."""

    role: str
    application: str
    number: int
    transaction_seconds: float  # how long the oldest transaction has been running


def _sessions(endpoint: Endpoint, admin: Login, *, without: Collection[str]) -> tuple[_SessionGroup, ...]:
    """The sessions of all roles except `without`, largest group first."""
    with connected(endpoint, admin) as connection:
        return tuple(map(_SessionGroup._make, connection.execute(query("drills/clients"), [list(without)])))


def _count_base_backups(endpoint: Endpoint, admin: Login) -> int:
    """How many base backups are being taken from a server."""
    with connected(endpoint, admin) as connection:
        found = connection.execute("SELECT count(*) FROM pg_stat_progress_basebackup").fetchone()
        return int(found[0]) if found else 0


def require_permission(cluster: Cluster, *, given: bool) -> None:
    """Refuse a production cluster unless the operator passed --allow-production.

    Raises:
        Refused: the flag is missing.
    """
    spec = cluster.project.spec
    if spec.environment != "production" or given:
        return
    is_lossless = spec.durability == "sync" or len(spec.nodes) == 1
    losses = "" if is_lossless else '; with durability = "async" they can also lose acknowledged writes'
    raise Refused(
        f"'{spec.name}' is a production cluster: drills interrupt its clients{losses}",
        hint="if you mean it: --allow-production",
    )


def require_idle(cluster: Cluster, primary: str) -> None:
    """Refuse while work is in progress that the drill would abort.

    Raises:
        NoPrimary: a base backup or a long transaction is running.
    """
    endpoint, accounts = cluster.runtime.endpoint(primary), cluster.accounts
    if _count_base_backups(endpoint, accounts.admin):
        raise NoPrimary(f"drill not started: a base backup of {primary} is running", hint="wait until it has ended")
    for each in _application_sessions(cluster, primary):
        if each.transaction_seconds > _LONGEST_TRANSACTION_SECONDS:
            raise NoPrimary(
                f"drill not started: a transaction of {_name(each)} has been running "
                f"for {elapsed_seconds(each.transaction_seconds)}, and would be lost",
                hint="wait until it has ended, or end it with pg_terminate_backend(); to find it: pg_stat_activity",
            )


def require_connections(cluster: Cluster, primary: str, wanted: int) -> None:
    """Refuse a load that would lock out the application: after a failover one node has all connections.

    Raises:
        Refused: there are too few free connections.
    """
    free = queries.free_connections(cluster.runtime.endpoint(primary), cluster.accounts.admin)
    if free is not None and wanted + _SPARE_CONNECTIONS > free:
        raise Refused(
            f"the clients of the drill need {wanted} connections, and {primary} has {max(0, free)} free",
            hint="use fewer --clients and --readers, or raise max_connections",
        )


def connected_clients(cluster: Cluster, primary: str) -> str:
    """A sentence that lists the sessions on the primary."""
    found = _application_sessions(cluster, primary)
    if not found:
        return f"No client is connected to {primary}."
    each = ", ".join(f"{one.number} as {_name(one)}" for one in found[:5])
    more = f", {len(found) - 5} others" if len(found) > 5 else ""
    return f"Connected to {primary}: {each}{more}."


def _application_sessions(cluster: Cluster, primary: str) -> tuple[_SessionGroup, ...]:
    accounts = cluster.accounts
    own = set(accounts.own_roles) - {accounts.admin.user}
    return _sessions(cluster.runtime.endpoint(primary), accounts.admin, without=own)


def _name(each: _SessionGroup) -> str:
    """Role and application_name are untrusted input, so both are sanitised."""
    return f"{one_line(each.role)} ({one_line(shortened(each.application, 60)) or 'unnamed'})"


def expected(cluster: Cluster, drill: Drill, *, guarded: bool) -> Expected:
    """Estimate the write outage of a drill from the cluster's configuration."""
    band = None
    if drill.fails_over and drill.predictable:
        if cluster.project.spec.hosts:
            watcher_reports = cluster.project.spec.hosts.watch and not drill.hangs
            band = _WATCHER_FAILOVER if watcher_reports else _election_time(PACES[cluster.project.spec.hosts.pace])
        else:
            detection = _detection_time(cluster.project, drill) if guarded else (0.0, 0.0, 0.0)
            best, usual, worst = map(sum, zip(detection, _FAILOVER[cluster.project.spec.runtime], strict=True))
            band = best, usual, worst
    null_run = next((each for each in history.history(cluster.project).reports if each.fault == "null"), None)
    writer = null_run.measured.worst_writer if null_run else None
    return Expected(band, writer.gap_seconds if writer else None)


def _detection_time(project: Project, drill: Drill) -> tuple[float, float, float]:
    """The guard's detection time. It can see that a container is frozen only on Linux; elsewhere probes time out."""
    if not drill.hangs:
        return _DETECT_EXIT
    if drill.freezes and (sys.platform == "linux" or not project.spec.deployment.in_containers):
        best, usual, worst = (project.spec.guard.stopped_after_seconds + seconds for seconds in _DETECT_EXIT)
        return best, usual, worst
    return _DETECT_HANG


def _election_time(pace: PatroniTimeouts) -> tuple[float, float, float]:
    """Patroni's failover time: the leader key expires `ttl` after its last renewal, and a standby must notice."""
    return float(pace.ttl - pace.loop_wait), float(pace.ttl), float(pace.ttl + pace.loop_wait)


def duration(project: Project, drills: Sequence[Drill], repeat: int) -> float:
    """Estimate how many seconds these drills take, from their recent runs in this project."""
    reports = history.history(project).reports
    usual = _DEFAULT_SECONDS[project.spec.runtime]
    each = (_median_duration(drill, reports) or usual for drill in drills)
    return repeat * (sum(each) + len(drills) * SETTLED_SECONDS) - SETTLED_SECONDS


def _median_duration(drill: Drill, reports: Iterable[Report]) -> float | None:
    took = [each.took_seconds for each in reports if each.fault == drill.name and each.took_seconds]
    return median(took[:_RECENT_RUNS]) if took else None
