"""The one node of a follower: a standby of the cluster on another machine. Its script finds that through the link."""

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.engines import ids
from haop.core.engines.base import REJOIN_SECONDS, ignore_event
from haop.core.engines.streaming import recovery
from haop.core.engines.streaming.members import Members
from haop.core.project import unskipped_ids
from haop.errors import ConnectionFailed, NodeEnded
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import FULL, Reachable
from haop.system.waiting import WorkProbe, wait_until

# The lost cluster may have had failovers that this node has not seen. Two timelines with one number cannot be rewound.
_UNSEEN_TIMELINES = 4
# A server ends where its WAL raises a setting above its own, and the node script starts the next one with that value.
_STARTS = 6


def start(members: Members, cloning: WorkProbe, *, rebuild: bool) -> None:
    """Start, clone or rewind the node, and wait until its server runs. If a rebuild fails, it has its old data again.

    Raises:
        HaopError: the node script has ended, with its reason.
    """
    name, runtime = members.spec.nodes[0].name, members.runtime
    runtime.reconnect(name)
    runtime.resume(name)
    found = runtime.state(name)
    if rebuild and not members.data.rebuilding(name):
        runtime.stop(name)
        members.data.readmit(name, rebuild=True)
    elif found.fenced and found.state is not State.RUNNING:
        members.data.readmit(name)
    is_rebuild = members.data.rebuilding(name)
    try:
        _run(members, name, cloning)
    except BaseException:
        if is_rebuild:
            _keep_old_data(members, name)
        raise
    runtime.start(members.services()[name])  # from now on Docker may restart it


def promote(members: Members, *, is_lossless: bool) -> None:
    """Make the node the primary, with whatever WAL it has. Safe to repeat.

    If a skip of ids is due, the node stays closed to clients until `Members.finish_skip`.
    """
    name = members.spec.nodes[0].name
    node = members.observe().node(name)
    if is_paused := isinstance(node, Reachable) and node.server.replay_paused:
        members.runtime.stop(name)  # if that is for a setting, the promotion would make it crash
    if is_paused or not isinstance(node, Reachable):
        members.runtime.resume(name)
        if members.runtime.state(name).fenced:
            members.runtime.stop(name)  # its script waits for the other cluster, or clones it
            members.data.cancel_rebuild(name)
            if unskipped_ids.is_due(members.project):  # It may have the data of a primary.
                ids.close_stopped(members, name)
            members.data.reinstate(name)
        _run(members, name, list)
    status = members.observe()
    if not isinstance(node := status.node(name), Reachable):
        raise ConnectionFailed(f"{name} does not answer: {node.reason}", hint=f"haop logs --node {name}")
    if node.server.role is Role.PRIMARY:
        members.promotions.settle(name)
        members.clean_up_promotion(name)
        return
    if not is_lossless:
        members.promotions.begin(name, members.promotions.highest_timeline(status) + _UNSEEN_TIMELINES)
    whole = members.spec.whole or members.spec
    with connected(node.endpoint, members.accounts.admin, answer_seconds=30) as connection:
        replication.restore_overrides(connection)
        if whole.sync_strict:
            replication.set_synchronous(connection, [each.name for each in whole.nodes[1:]])
        if unskipped_ids.is_due(members.project):
            ids.close_standby(members, name, connection)
        members.promote(connection, status, name, ignore_event)


def _run(members: Members, name: str, cloning: WorkProbe) -> None:
    starts, is_rebuild = 1, members.data.rebuilding(name)

    def runs() -> bool:
        nonlocal starts
        node = members.observe().node(name)
        if node.service.state in {State.STOPPED, State.ABSENT}:
            if starts == _STARTS or is_rebuild or node.service.fenced or members.role_on_disk(name) is not Role.STANDBY:
                raise NodeEnded(name, f"{name} ended: {members.exit_reason(name)}", hint=f"haop logs --node {name}")
            starts += 1
            members.runtime.stop(name)  # Docker waits longer before each restart
            members.runtime.start(members.services()[name])
        # It refuses new passwords until it has replayed them.
        return isinstance(node, Reachable) or (node.refuses and node.code != FULL)

    members.runtime.start(members.services()[name])
    wait_until(
        runs,
        deadline=REJOIN_SECONDS,
        pause=0.05,
        waiting_for=f"{name} to start",
        hint=f"haop logs --node {name}",
        progress=lambda: [*cloning()] or members.work(name),
    )


def _keep_old_data(members: Members, name: str) -> None:
    members.runtime.stop(name)
    members.data.cancel_rebuild(name)
    if members.role_on_disk(name) is Role.STANDBY and not members.runtime.state(name).needs_rebuild:
        recovery.start_without_primary(members, name)
