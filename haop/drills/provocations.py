"""The alerts that a drill can provoke, each with what breaks for it. A drill that was killed: `haop up` repairs it."""

import itertools
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass

from haop.cluster import Cluster
from haop.errors import ConnectionFailed, Refused
from haop.model.config.parameters import max_connections
from haop.model.config.spec import Durability
from haop.model.config.table import nearest
from haop.monitoring import prometheus
from haop.pooler.config import Pooler
from haop.postgres import breaking
from haop.postgres.connection import connected, opened
from haop.postgres.errors import Unanswered
from haop.project import guard_hold
from haop.system.programs import defer_signals
from haop.system.waiting import meanwhile

_DEADLOCKS = 12
_LEFT_FREE = 0.03  # of the connections: the application still gets one


@dataclass(frozen=True, slots=True, kw_only=True)
class Provocation:
    """An alert, and how a cluster is broken until it comes."""

    name: str
    alert: str  # in templates/alerts.yml
    also: tuple[str, ...] = ()  # other alerts that the same fault may cause
    does: str
    patience: int  # seconds that its rule waits
    broken: Callable[[Cluster], AbstractContextManager[None]]
    harmless: bool = False  # nothing has to be repaired if haop is killed
    lasts: str | None = None  # how long the alert goes on, if that is long after the fault


@contextmanager
def _without_primary(cluster: Cluster) -> Iterator[None]:
    primary = _primary(cluster)
    with guard_hold.hold(cluster.project, "drill alert"), _frozen(cluster, primary):
        yield


@contextmanager
def _without_standby(cluster: Cluster) -> Iterator[None]:
    primary = _primary(cluster)
    with _frozen(cluster, next(node.name for node in cluster.project.spec.nodes if node.name != primary)):
        yield


@contextmanager
def _without_standbys(cluster: Cluster) -> Iterator[None]:
    primary = _primary(cluster)
    with ExitStack() as until:
        for node in cluster.project.spec.nodes:
            if node.name != primary:
                until.enter_context(_frozen(cluster, node.name))
        yield


@contextmanager
def _frozen(cluster: Cluster, node: str) -> Iterator[None]:
    try:
        with defer_signals():  # Docker completes a request also without its client
            cluster.runtime.pause(node)
        yield
    finally:
        cluster.runtime.resume(node)


@contextmanager
def _crowded(cluster: Cluster) -> Iterator[None]:
    endpoint, accounts = cluster.runtime.endpoint(_primary(cluster)), cluster.accounts
    left = max(1, int(_LEFT_FREE * max_connections(cluster.project.spec.parameters)))

    def take() -> None:
        with suppress(ConnectionFailed):  # clients were faster
            for _ in range((breaking.free_connections(endpoint, accounts.admin) or 0) - left):
                until.enter_context(opened(endpoint, accounts.application, name="haop drill"))

    with ExitStack() as until:
        take()
        with meanwhile(take, itertools.repeat(1.0), name="connections"):  # also what clients close
            yield


@contextmanager
def _deadlocked(cluster: Cluster) -> Iterator[None]:
    """Pairs of sessions that wait for each other; PostgreSQL ends one of each."""
    endpoint, login = cluster.runtime.endpoint(_primary(cluster)), cluster.accounts.application

    def lock(first: int, second: int, both: threading.Barrier) -> None:
        with suppress(Unanswered, threading.BrokenBarrierError), connected(endpoint, login) as link, link.transaction():
            link.execute("SELECT pg_advisory_xact_lock(hashtext('deadlock'), %s)", [first])
            both.wait()
            link.execute("SELECT pg_advisory_xact_lock(hashtext('deadlock'), %s)", [second])

    for pair in range(0, 2 * _DEADLOCKS, 2):
        both = threading.Barrier(2, timeout=10)
        sessions = [
            threading.Thread(target=lock, args=(*order, both)) for order in ((pair, pair + 1), (pair + 1, pair))
        ]
        for session in sessions:
            session.start()
        for session in sessions:
            session.join()
    yield


def _primary(cluster: Cluster) -> str:
    found = cluster.engine.observe().primary
    if not found:
        raise Refused("there is no primary", hint="haop status")
    return found.name


TEST = Provocation(
    name=prometheus.TEST,
    alert="HaopAlertTest",
    does="breaks nothing",
    patience=0,
    harmless=True,
    broken=lambda _: nullcontext(),
)
PROVOCATIONS = (
    Provocation(
        name="no-primary",
        alert="HaopNoPrimary",
        patience=15,
        broken=_without_primary,
        does="freezes the primary, and keeps the guard from replacing it",
    ),
    Provocation(
        name=prometheus.GUARD_ABSENT,
        alert="HaopGuardAbsent",
        patience=15,
        harmless=True,
        broken=lambda _: nullcontext(),
        does="lets Prometheus get no metrics; the guard goes on watching",
    ),
    Provocation(
        name="standby-not-streaming",
        alert="HaopStandbyNotStreaming",
        patience=60,
        broken=_without_standby,
        does="freezes a standby",
        also=("HaopSyncDegraded",),
    ),
    Provocation(
        name="sync-degraded",
        alert="HaopSyncDegraded",
        patience=30,
        broken=_without_standbys,
        does="freezes all standbys",
        also=("HaopStandbyNotStreaming",),
    ),
    Provocation(
        name="connections-full",
        alert="HaopConnectionsFull",
        patience=60,
        broken=_crowded,
        does="takes almost all connections of the primary",
    ),
    Provocation(
        name="deadlocks",
        alert="HaopDeadlocks",
        patience=0,
        broken=_deadlocked,
        lasts="an hour",
        does=f"lets {2 * _DEADLOCKS} sessions wait for each other in pairs",
    ),
    Provocation(  # the guard tries the pooler once a minute
        name="pooler-refused",
        alert="HaopPoolerRefused",
        patience=90 + 60,
        does="freezes the pooler",
        broken=lambda cluster: _frozen(cluster, Pooler.name),
    ),
)


def possible(cluster: Cluster) -> tuple[Provocation, ...]:
    """Those that this cluster can have."""
    spec = cluster.project.spec
    never = {
        "sync-degraded": spec.durability is not Durability.SYNC,
        "no-primary": cluster.engine.promotes_itself,
        "pooler-refused": Pooler.name not in spec.sidecars,
    }
    return tuple(each for each in PROVOCATIONS if not never.get(each.name))


def find(cluster: Cluster, name: str) -> Provocation:
    """The one with that name.

    Raises:
        Refused: there is none, or this cluster cannot have it.
    """
    known = {each.name: each for each in possible(cluster)}
    if name not in known:
        raise Refused(f"no drill provokes the alert '{name}' here{nearest(name, known)}", hint=", ".join(known))
    return known[name]
