"""Before a drill: what it must not interrupt, whose connections it ends, and how long it is expected to take."""

import sys
from collections.abc import Collection, Iterable, Sequence
from statistics import median
from typing import NamedTuple

from haop.cluster import Cluster
from haop.drills import history, queries
from haop.drills.catalogue.base import Drill
from haop.drills.report import Expected, Report
from haop.engines.base import SETTLED_SECONDS
from haop.errors import NoPrimary, Refused
from haop.model.config.hosts import PACES, Pace
from haop.model.service import Endpoint
from haop.model.text import elapsed_seconds, one_line, shortened
from haop.postgres.connection import Login, connected, query
from haop.project import Project

_LONGEST_TRANSACTION_SECONDS = 60.0
_SPARE_CONNECTIONS = 5  # clients that connect again may be counted twice for a moment

# Of a failover, in seconds, at best, usually, and at worst; benchmarks/README.md has the measurements.
_NOTICED = (0.0, 0.05, 0.5)  # a process that has ended
_MISSED = (1.6, 2.0, 3.0)  # a server that does not answer: the guard asks three times
_REPLACED = {"local": (0.05, 0.15, 0.7), "compose": (0.1, 0.25, 1.5)}  # fence, promote, connect again
_TOLD = (0.5, 1.5, 4.0)  # Patroni, once it knows that the primary's container has ended
_USUAL_SECONDS = {"local": 7.0, "compose": 12.0, "hosts": 40.0}  # of a drill that has not been run here
_RECENT = 5


class Clients(NamedTuple):
    """Sessions with the same role and the same name of an application, which clients choose themselves."""

    role: str
    application: str
    number: int
    transaction_seconds: float  # how long the oldest transaction has been running


def clients(endpoint: Endpoint, admin: Login, *, without: Collection[str]) -> tuple[Clients, ...]:
    """Sessions of other roles, most first."""
    with connected(endpoint, admin) as connection:
        return tuple(map(Clients._make, connection.execute(query("drills/clients"), [list(without)])))


def backups(endpoint: Endpoint, admin: Login) -> int:
    """How many base backups are being taken from a server."""
    with connected(endpoint, admin) as connection:
        found = connection.execute("SELECT count(*) FROM pg_stat_progress_basebackup").fetchone()
        return int(found[0]) if found else 0


def require_permission(cluster: Cluster, *, given: bool) -> None:
    """Refuse a production cluster, unless the operator has said that it is meant.

    Raises:
        Refused: it was not said.
    """
    spec = cluster.project.spec
    if spec.environment != "production" or given:
        return
    losses = "" if spec.durability == "sync" else '; with durability = "async" they can also lose acknowledged writes'
    raise Refused(
        f"'{spec.name}' is a production cluster: drills interrupt its clients{losses}",
        hint="if you mean it: --allow-production",
    )


def require_idle(cluster: Cluster, primary: str) -> None:
    """Refuse while something runs that would have to start again.

    Raises:
        NoPrimary: a base backup, or a long transaction.
    """
    endpoint, accounts = cluster.runtime.endpoint(primary), cluster.accounts
    if backups(endpoint, accounts.admin):
        raise NoPrimary(f"drill not started: a base backup of {primary} is running", hint="wait until it has ended")
    for each in _others(cluster, primary):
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
            hint="use fewer --clients and --readers, or raise max_connections in haop.toml",
        )


def connected_clients(cluster: Cluster, primary: str) -> str:
    """Who is connected to the primary, in a sentence."""
    found = _others(cluster, primary)
    if not found:
        return f"No client is connected to {primary}."
    each = ", ".join(f"{one.number} as {_name(one)}" for one in found[:5])
    more = f", {len(found) - 5} others" if len(found) > 5 else ""
    return f"Connected to {primary}: {each}{more}."


def _others(cluster: Cluster, primary: str) -> tuple[Clients, ...]:
    accounts = cluster.accounts
    own = set(accounts.own_roles) - {accounts.admin.user}
    return clients(cluster.runtime.endpoint(primary), accounts.admin, without=own)


def _name(each: Clients) -> str:
    """Both texts are others'."""
    return f"{one_line(each.role)} ({one_line(shortened(each.application, 60)) or 'unnamed'})"


def expected(cluster: Cluster, drill: Drill, *, guarded: bool) -> Expected:
    """For one drill on this cluster, as it is configured now."""
    band = None
    if drill.fails_over and drill.predictable:
        if cluster.project.spec.hosts:
            is_told = cluster.project.spec.hosts.watch and not drill.hangs
            band = _TOLD if is_told else _elected(PACES[cluster.project.spec.hosts.pace])
        else:
            noticed = _noticed(cluster.project, drill) if guarded else (0.0, 0.0, 0.0)
            best, usual, worst = map(sum, zip(noticed, _REPLACED[cluster.project.spec.runtime], strict=True))
            band = best, usual, worst
    calm = next((each for each in history.history(cluster.project).reports if each.fault == "null"), None)
    writer = calm.measured.worst_writer if calm else None
    return Expected(band, writer.gap_seconds if writer else None)


def _noticed(project: Project, drill: Drill) -> tuple[float, float, float]:
    """By the guard. Only Linux shows it that a container is frozen; else that is silence."""
    if not drill.hangs:
        return _NOTICED
    if drill.freezes and (sys.platform == "linux" or not project.spec.deployment.in_containers):
        best, usual, worst = (project.spec.guard.stopped_after_seconds + seconds for seconds in _NOTICED)
        return best, usual, worst
    return _MISSED


def _elected(pace: Pace) -> tuple[float, float, float]:
    """Patroni's election: the leader's key ends so long after its last renewal, and then a standby has to notice."""
    return float(pace.ttl - pace.loop_wait), float(pace.ttl), float(pace.ttl + pace.loop_wait)


def duration(project: Project, drills: Sequence[Drill], repeat: int) -> float:
    """How many seconds these drills will take, by the last ones of their kind in this project."""
    reports = history.history(project).reports
    usual = _USUAL_SECONDS[project.spec.runtime]
    each = (_usual(drill, reports) or usual for drill in drills)
    return repeat * (sum(each) + len(drills) * SETTLED_SECONDS) - SETTLED_SECONDS


def _usual(drill: Drill, reports: Iterable[Report]) -> float | None:
    took = [each.took_seconds for each in reports if each.fault == drill.name and each.took_seconds]
    return median(took[:_RECENT]) if took else None
