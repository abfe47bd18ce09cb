"""Observe a cluster: all nodes at once, each with its own timeout."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from haop.model.config.spec import ClusterSpec
from haop.model.server import Role, Server
from haop.model.service import ServiceState, State
from haop.model.status import ClusterStatus, NoAnswer, NodeStatus, Reachable, Unreachable
from haop.postgres.errors import Unanswered
from haop.runtimes.base import Runtime
from haop.system.clock import SYSTEM_CLOCK


def observe_cluster(
    spec: ClusterSpec,
    runtime: Runtime,
    ask: Callable[[str], Server],
    role_on_disk: Callable[[str], Role | None],
    silent: frozenset[str] = frozenset(),
) -> ClusterStatus:
    """Query the runtime and all servers. Nodes that do not answer cost one timeout, not the sum of theirs.

    Args:
        spec: of the cluster.
        runtime: that runs it.
        ask: what the server of a node says of itself; raises `Unanswered`.
        role_on_disk: the role in which a node would start; called if a running server refuses haop.
        silent: nodes that are known not to answer; their servers are not queried.
    """
    names = [node.name for node in spec.nodes]
    observe_node = partial(_node, runtime=runtime, ask=ask, role_on_disk=role_on_disk, silent=silent)
    with ThreadPoolExecutor(max_workers=len(names), thread_name_prefix="observe") as pool:
        status = ClusterStatus(tuple(pool.map(observe_node, names)), SYSTEM_CLOCK.now())
    if status.primary and any(map(status.lost_by_primary, status.standbys)):
        # The primary may have answered before it wrote WAL that a standby has by now: query it again.
        primary = observe_node(status.primary.name)
        status = replace(status, nodes=tuple(primary if n.name == primary.name else n for n in status.nodes))
    return status


def _node(
    name: str,
    *,
    runtime: Runtime,
    ask: Callable[[str], Server],
    role_on_disk: Callable[[str], Role | None],
    silent: frozenset[str],
) -> NodeStatus:
    endpoint, service = runtime.endpoint(name), runtime.state(name)
    if reason := _unavailable(service) or ("no answer" if name in silent else None):
        return Unreachable(name=name, endpoint=endpoint, service=service, reason=reason)
    try:
        server = ask(name)
    except Unanswered as error:
        primarys = error.kind is NoAnswer.DENIED and role_on_disk(name) is Role.PRIMARY
        return Unreachable(
            name=name,
            endpoint=endpoint,
            service=service,
            reason=error.message,
            kind=error.kind,
            code=error.code,
            has_primary_data=primarys,
        )
    return Reachable(name=name, endpoint=endpoint, service=service, server=server)


def _unavailable(service: ServiceState) -> str | None:
    """Why that server cannot answer; None if it should."""
    match service.state:
        case State.ABSENT:
            return "no data yet"
        case State.PAUSED:
            return "paused"
        case State.UNKNOWN:
            return service.remark or "its host does not answer"
        case State.STOPPED:
            return "fenced" if service.fenced else f"stopped ({service.remark})" if service.remark else "stopped"
        case State.RUNNING:
            return None
