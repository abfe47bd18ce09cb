"""Tells a node that has failed from one that only haop cannot reach, as behind a firewall of the host."""

from collections.abc import Callable
from dataclasses import replace

from haop.core.runtimes.base import Runtime
from haop.errors import HaopError
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import ClusterStatus, NoAnswer, NodeStatus, Unreachable


def observe(
    observe_once: Callable[[], ClusterStatus], runtime: Runtime, role_on_disk: Callable[[str], Role | None]
) -> ClusterStatus:
    """Return the cluster's status, in which working nodes that only haop cannot reach are `NoAnswer.BLOCKED`."""
    status = observe_once()
    working = {node.name for node in status.nodes if _is_silent(node) and _works(runtime, node, status)}
    if not working:
        return status

    def marked(node: NodeStatus) -> NodeStatus:
        if not (isinstance(node, Unreachable) and node.name in working and _is_silent(node)) or node.had_session:
            return node
        may_be_primary = node.service.state is State.UNKNOWN or role_on_disk(node.name) is Role.PRIMARY
        return replace(node, kind=NoAnswer.BLOCKED, has_primary_data=may_be_primary)

    status = observe_once()  # a node may just have started
    return replace(status, nodes=tuple(map(marked, status.nodes)))


def _is_silent(node: NodeStatus) -> bool:
    return (
        isinstance(node, Unreachable) and node.kind is not None and node.kind.may_be_route and not node.service.fenced
    )


def _works(runtime: Runtime, node: NodeStatus, status: ClusterStatus) -> bool:
    if node.service.state is State.UNKNOWN:  # with live-restore, containers outlive Docker and their published ports
        return all(runtime.still_runs(each.name) for each in status.nodes)
    try:
        return node.service.state is State.RUNNING and runtime.answers_by_second_route(node.name)
    except HaopError:  # it stays a node that does not answer
        return False
