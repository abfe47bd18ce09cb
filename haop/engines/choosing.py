"""Which standby a switchover promotes. Pure."""

from collections.abc import Collection

from haop.engines.base import Switch
from haop.errors import Refused
from haop.model.status import ClusterStatus, no_primary_error


def choose(status: ClusterStatus, to: str | None, ready: Collection[str] = ()) -> Switch:
    """The primary, and the standby to promote: `to`, or the one that has replayed the most WAL.

    A standby that is not among the `ready` ones, or is delayed, is chosen only if there is no other.

    Raises:
        NoPrimary: there is no primary, or two.
        Refused: no standby is streaming, or `to` is not.
    """
    if not status.primary:
        raise no_primary_error(status, "a switchover needs one primary that answers", "see what to do: haop status")
    old = status.primary.name
    if to == old:
        raise Refused(f"{to} is already the primary")
    streaming = [node for node in status.standbys if status.streams(node.name) and to in {None, node.name}]
    if not streaming:
        problem = f"{to} is not streaming from {old}" if to else f"no standby is streaming from {old}"
        raise Refused(f"{problem}: writes would be lost", hint="see why: haop status")
    best = max(streaming, key=lambda node: (node.name in ready, node.server.replay_hold is None, node.server.lsn))
    return Switch(old, best.name)
