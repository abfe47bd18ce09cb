"""Which node each standby follows. After two promotions in a row, one may still follow a former primary."""

from contextlib import suppress
from pathlib import PurePosixPath

from haop.engines.streaming.members import Members
from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import Endpoint, State
from haop.model.status import ClusterStatus, NodeStatus, Reachable, history_includes
from haop.postgres import control, observe
from haop.postgres.primary_conninfo import upstream_in

_SETTINGS, _WAL = PurePosixPath("postgresql.auto.conf"), PurePosixPath("pg_wal")


def from_files(members: Members, name: str) -> str | None:
    """The upstream of a running standby that refuses connections; None if unknown, or about to change.

    Such a standby may wait for the WAL that makes it consistent, and its upstream may not have that WAL.
    """
    if members.data.rejoining(name) or members.role_on_disk(name) is not Role.STANDBY:
        return None
    address = upstream_in((members.data.read(name, _SETTINGS) or b"").decode(errors="replace"))
    return name_at(members, address) if address else None


def needs_lost_wal(members: Members, name: str, primary: str) -> bool:
    """Whether a standby refuses connections for ever, because the primary that it follows has lost WAL that it needs.

    The standby's control file has the position up to which it must replay. A primary that was promoted, or recovered,
    before that position cannot send that WAL, and the standby requests it again and again.
    """
    with suppress(HaopError, OSError):  # the next call tries again
        control_file = _control_file(members, name)
        # Query the primary after reading the file: until then it may have written the WAL that it sends.
        others = frozenset(node.name for node in members.spec.nodes if node.name != primary)
        return members.observe(others).lacks(control_file.needed, control_file.needed_timeline)
    return False


def seems_to_need_lost_wal(members: Members, name: str, primary: str, timeline: int, flushed: Lsn) -> bool:
    """Like `needs_lost_wal`, but from files alone, because a query may block.

    Only certain if it stays true for a while: the primary may not have flushed that WAL yet.
    """
    with suppress(HaopError, OSError):
        control_file, path = _control_file(members, name), _WAL / f"{timeline:08X}.history"
        is_earlier = control_file.needed_timeline < timeline
        history = (members.data.read(primary, path) or b"").decode(errors="replace") if is_earlier else ""
        return not history_includes(
            control_file.needed, control_file.needed_timeline, timeline, flushed, observe.forks(history)
        )
    return False


def _control_file(members: Members, name: str) -> control.Control:
    return control.parse(members.data.read(name, control.PATH) or b"")


def is_stuck(members: Members, status: ClusterStatus, name: str) -> bool:
    """Whether a running standby refuses connections because its upstream does not have the WAL that it needs."""
    node = status.node(name)
    if not status.primary or isinstance(node, Reachable) or not should_follow(node):
        return False
    followed = from_files(members, name)
    if followed == status.primary.name:
        return needs_lost_wal(members, name, followed)
    return followed is not None


def should_follow(node: NodeStatus) -> bool:
    """Whether it is running, and not fenced."""
    return node.service.state is State.RUNNING and not node.service.fenced


def name_at(members: Members, address: Endpoint) -> str:
    """The node with that address among the nodes; the address itself if it is of none of them."""
    addresses = members.places().items()
    return next((name for name, each in addresses if each == address), f"{address.host}:{address.port}")
