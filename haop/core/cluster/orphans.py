"""Orphans: nodes and services of the cluster that were removed from `haop.toml`, but still exist."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from haop import features
from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.project import claims
from haop.core.runtimes.names import is_node, service_of
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.config.hosts import VOTER
from haop.model.config.spec import slot_of
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.server import Role
from haop.model.service import State
from haop.system.progress import Progress
from haop.system.waiting import wait_until


def find(cluster: Cluster) -> Sequence[str]:
    """Return the names of the nodes and services that still exist, although `haop.toml` no longer has them.

    Raises:
        Refused: an orphan has the primary's data. Without it, the cluster would get a second primary, or have none.
    """
    orphans = cluster.runtime.orphans()
    nodes = [name for name in orphans if is_node(cluster.project.spec, name)]
    if not cluster.deployment.has_guard:  # a stopped node soon loses Patroni's leader key
        nodes = [name for name in nodes if cluster.runtime.state(name).state is not State.STOPPED]
    if primary := next((name for name in nodes if _is_primary(cluster, name)), None):
        raise Refused(f"{primary} is the primary, but is not in haop.toml", hint=_hint(primary))
    if nodes and not any(_is_primary(cluster, node.name) for node in cluster.project.spec.nodes):
        raise Refused(
            f"no node in haop.toml is the primary; {' or '.join(nodes)}, which is not in haop.toml, may be",
            hint=_hint(nodes[0]),
        )
    return orphans


@contextmanager
def never_promoted(cluster: Cluster, names: Sequence[str]) -> Iterator[None]:
    """Keep the guard from promoting these orphans while the context is open.

    That is needed until the guard has the new `haop.toml`: its successor would not know such a primary, and promote
    another one.

    Raises:
        Refused: one of them was promoted just now.
    """
    nodes = [name for name in names if is_node(cluster.project.spec, name)]
    with claims.claim(cluster.project, nodes):
        if nodes and cluster.deployment.has_guard:
            find(cluster)
        yield


def removal_plan(cluster: Cluster, names: Sequence[str]) -> tuple[str, ...]:
    """Return a line for each orphan, with the data that its removal deletes."""
    return tuple(f"remove {name}, which is not in haop.toml: {_deleted(cluster, name)}" for name in names)


def remove(cluster: Cluster, names: Sequence[str], progress: Progress) -> None:
    """Stop the orphans, delete their data, and drop their slots, which would retain WAL."""
    for name in names:
        with progress.step(f"remove {name}"):
            cluster.runtime.stop(name)
            if is_node(cluster.project.spec, name):
                _drop_slots(cluster, name)
            cluster.runtime.remove(name)


def findings(names: Sequence[str]) -> tuple[Finding, ...]:
    """Return a finding for each orphan."""
    return tuple(
        Finding(
            code="not-in-haop-toml",
            severity=Severity.INFO,
            node=name,
            message=f"{name} is not in haop.toml, but still exists",
            hint=Hint("remove it, with its data: haop up --prune; or add it to haop.toml again", "up"),
        )
        for name in names
    )


def _deleted(cluster: Cluster, name: str) -> str:
    if not is_node(cluster.project.spec, name):
        has_data = service_of(name) in features.sidecars_with_data() or name.startswith(VOTER)
        return "deletes its container and its data" if has_data else "deletes its container"
    loss = "; it was primary: writes that only it has are lost" if _was_primary(cluster, name) else ""
    return f"deletes the node, its data and its slot{loss}"


def _drop_slots(cluster: Cluster, name: str) -> None:
    observed = cluster.engine.observe()
    if not observed.primary:
        raise NoPrimary(f"{name} was stopped, but not removed: there is no primary", hint="see what to do: haop status")
    for node in observed.reachable:
        with connected(node.endpoint, cluster.accounts.admin) as connection:
            wait_until(
                partial(replication.drop_slot, connection, slot_of(name)),
                deadline=30,
                pause=0.02,
                waiting_for=f"{node.name} to release the slot of {name}",
                hint=Hint("haop up --prune", "up"),
            )


def _was_primary(cluster: Cluster, name: str) -> bool:
    try:
        return cluster.engine.role_on_disk(name) is Role.PRIMARY
    except HaopError:  # see `_is_primary`
        return False


def _is_primary(cluster: Cluster, name: str) -> bool:
    """Return whether the node is primary, or would start as one; false for a fenced former primary."""
    try:
        return cluster.may_be_primary(name)
    except HaopError:  # a volume without a container: stack/ no longer has the service that could read it
        return False


def _hint(name: str) -> str:
    return Hint(
        f"add {name} to haop.toml again; haop up; haop switchover; then remove it from haop.toml", "switchover", "up"
    )
