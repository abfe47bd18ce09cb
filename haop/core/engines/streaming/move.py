"""`haop move` on a streaming cluster: retire it for another cluster, or take over from that cluster again."""

from haop.clients.postgres.connection import connected
from haop.core.engines.base import ignore_event
from haop.core.engines.nodes import await_final_record
from haop.core.engines.streaming import candidates
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.shutdown import shutdown_checkpoint, stop_cleanly
from haop.errors import HaopError
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.promotion import most_advanced, standby_wal
from haop.model.service import State
from haop.model.status import NodeStatus, Reachable
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_FOLLOW_SECONDS = 600.0


def retire(members: Members, progress: Progress) -> Lsn:
    """Stop and fence all nodes, the primary first. Returns the position of its last record.

    Raises:
        HaopError: the primary did not shut down cleanly; it can be made primary again.
    """
    observed = members.observe()
    if not (primary := observed.primary):
        raise HaopError("there is no primary to stop", hint="haop status")
    with progress.step(f"stop and fence {primary.name}"):
        stop_cleanly(members, primary.name)
        last = shutdown_checkpoint(members, primary.name)
        for node in (primary, *(node for node in observed.nodes if node is not primary)):
            members.data.fence(node.name)
    if last is None:
        raise HaopError(f"{primary.name} did not shut down cleanly", hint=Hint("haop up; then repeat it", "up"))
    return last


def follow(members: Members, progress: Progress) -> None:
    """Make the former primary a standby of the cluster that replaced it.

    The node script finds that server among the addresses of its peers, and rewinds the data if that is necessary.
    """
    name = _former_primary(members)
    members.runtime.stop(name)  # an earlier call has started it, and the other cluster may have had a failover since
    _start(members, name, progress)
    with progress.step(f"{name} follows the other cluster"):
        wait_until(
            lambda: _streams(members, name),
            deadline=_FOLLOW_SECONDS,
            pause=0.2,
            waiting_for=f"{name} to replicate",
            hint=f"haop logs --node {name}",
            progress=lambda: members.work(name),
        )


def _start(members: Members, name: str, progress: Progress) -> None:
    services = members.services()
    members.runtime.create(services, progress.step)
    if members.runtime.state(name).fenced:
        members.data.readmit(name)
    members.runtime.start(services[name])


def take_over(members: Members, last: Lsn, progress: Progress) -> None:
    """Promote the standby; start it first if necessary."""
    if members.observe().primary:
        return
    if not _running_standby(members):
        former = _former_primary(members)
        _start(members, former, progress)
        wait_until(
            lambda: isinstance(_unless_ended(members, former), Reachable),
            deadline=_FOLLOW_SECONDS,
            pause=0.2,
            waiting_for=f"{former} to start",
            hint="haop status, then haop logs",
            progress=members.work_of_all,
        )
        if members.observe().primary:
            return  # it had not followed the other cluster yet
    await_final_record(members, last)
    name = _running_standby(members)
    assert name, "it has just answered"
    with (
        progress.step(f"promote {name}"),
        connected(members.runtime.endpoint(name), members.accounts.admin) as connection,
    ):
        members.promote(connection, members.observe(), name, ignore_event)


def _running_standby(members: Members) -> str | None:
    """Return the node that is running as a standby of the other cluster, if any."""
    return next(iter(most_advanced(standby_wal(members.observe()))), None)


def _former_primary(members: Members) -> str:
    """Return the last primary, which has the newest data; or the standby that an earlier call made of it.

    Raises:
        HaopError: no node has such data.
    """
    names = [node.name for node in members.spec.nodes]
    primaries = candidates.former_primaries(members, members.observe())
    begun = [name for name in names if members.role_on_disk(name) and not members.runtime.state(name).fenced]
    for name in (*primaries, *begun):
        return name
    raise HaopError("no node has the data of a primary", hint="haop status")


def _streams(members: Members, name: str) -> bool:
    node = _unless_ended(members, name)
    return isinstance(node, Reachable) and node.server.receiver == "streaming"


def _unless_ended(members: Members, name: str) -> NodeStatus:
    node = members.observe().node(name)
    if node.service.state is State.STOPPED:
        raise HaopError(f"{name} ended: {members.exit_reason(name)}", hint=f"haop logs --node {name}; then repeat it")
    return node
