"""Make a stopped or fenced node primary again, if there is certainly no other primary."""

from haop.engines.streaming.members import Members
from haop.errors import NoPrimary, Refused
from haop.model.server import Role
from haop.model.status import NodeStatus, Reachable
from haop.system.waiting import wait_until

_START_SECONDS = 120.0


def reinstate(members: Members, name: str) -> None:
    """Start a stopped or fenced node as the primary, and wait until it accepts writes.

    Raises:
        Refused: another node is primary, or may be.
        DeadlineExceeded: it does not accept writes.
    """
    runtime = members.runtime
    others = [node.name for node in members.spec.nodes if node.name != name]
    if rival := next((n for n in others if members.may_be_primary(n)), None):
        raise Refused(f"cannot make {name} primary again: {rival} has a primary's data, too", hint="haop status")
    if runtime.state(name).fenced:
        members.data.reinstate(name)
    runtime.start(members.services()[name])
    wait_until(
        lambda: accepts_writes(members.observe().node(name)),
        deadline=_START_SECONDS,
        pause=0.05,
        waiting_for=f"{name} to accept writes again",
        hint=f"haop logs --node {name}",
    )
    members.promotions.settle(name)


def accepts_writes(node: NodeStatus) -> bool:
    """Whether a node that was started as the primary accepts writes now.

    Raises:
        NoPrimary: it started as a standby.
    """
    if isinstance(node, Reachable) and node.server.role is Role.STANDBY:
        message = f"{node.name} is still a standby: its promotion was interrupted"
        raise NoPrimary(message, hint="promote it: haop failover")
    return isinstance(node, Reachable) and not node.service.intruder


def settle(members: Members, former: str, promoting: str | None = None) -> str:
    """Make the former primary primary again, or the node whose promotion was begun, if that was completed.

    Only the data of a stopped node are certain. So the node whose promotion was begun is fenced first: stopped before
    its promotion, it starts as a standby again.

    Args:
        members: of the cluster.
        former: the former primary; it is stopped or fenced.
        promoting: the node whose promotion was begun; None: as the record says.

    Returns:
        The node that is primary.
    """
    new = promoting or members.promotions.pending
    if new and new in {node.name for node in members.observe().primaries}:
        return new
    if new and new != former:
        members.data.fence(new)
    primary = new if new and members.role_on_disk(new) is Role.PRIMARY else former
    reinstate(members, primary)
    return primary
