"""Makes a node a standby of the primary: by a rewind (rejoin), or by a new clone (rebuild)."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from haop.core.engines.base import REJOIN_SECONDS, EventCallback, Rejoining
from haop.core.engines.streaming import sync_standbys, unconfirmed_standbys
from haop.core.engines.streaming.following import await_streaming, lost_slot_remark, restart_as_standby, wal_removed
from haop.core.engines.streaming.members import Members
from haop.core.project import claims, guard_hold
from haop.errors import HaopError, Refused
from haop.model.hint import Hint, tablespace_removal
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import ClusterStatus, Reachable, replaced_data_error
from haop.system.waiting import wait_until

_ANSWER_SECONDS = _FOLLOW_SECONDS = 300.0
_EXITED = {State.STOPPED, State.ABSENT}


def rejoin(members: Members, node: str, note: EventCallback) -> None:
    """Make a node a standby: it follows the primary if possible, else it is rewound, as the node script decides.

    Completes a rebuild that was begun.
    """
    if members.data.rebuilding(node):
        Rebuild(members, node).run(note)
        return
    with claims.claim(members.project, [node]):
        status = members.observe()
        primary = members.primary_for(status, node)
        if status.streams(node):
            return
        if isinstance(status.node(node), Reachable) and not members.needs_rewind(status, node):
            members.repoint(node, primary)
        elif isinstance(status.node(node), Reachable) or not members.data.rejoining(node):
            _restart(members, status, node)
            note("started", node)
    status = await_streaming(members, frozenset({node}), REJOIN_SECONDS)
    members.drop_slots_of_standby(node)
    waits = status.replay_hold(node)
    note(f"is not streaming yet: {waits}" if waits else f"streams from {primary}", node)


def plan_rejoin(members: Members, status: ClusterStatus, node: str) -> Rejoining:
    """Return how a node would become a standby, and whether that discards writes.

    Raises:
        Refused: the node needs a rebuild.
    """
    _require_own_files(status, node)
    primary, slot = members.primary_for(status, node), status.slot(members.spec.node(node).slot)
    if status.streams(node):
        return Rejoining(f"{node} is already streaming from {primary}: nothing to do")
    if slot and slot.wal_status == "lost" and not members.data.rebuilding(node):
        raise Refused(wal_removed(node), hint=Hint(f"clone it again: haop rebuild {node}", "rebuild"))
    if status.node(node).service.needs_rebuild:
        message = f"{node} can neither follow {primary} nor be rewound"
        raise Refused(message, hint=Hint(f"clone it again: haop rebuild {node}", "rebuild"))
    if not members.needs_rewind(status, node):
        return Rejoining(f"start {node} as a standby of {primary}")
    summary = f"make {node} a standby of {primary}; discard writes that only {node} has, but keep their WAL"
    return Rejoining(summary, rewinds=True)


def _require_own_files(status: ClusterStatus, node: str) -> None:
    if status.node(node).service.put_back:
        raise replaced_data_error(node)


def _restart(members: Members, status: ClusterStatus, node: str) -> None:
    """Start a node as a standby. If it was already starting and then exits, start it again with a new fence marker.

    Docker may restart a failing node in a loop: the node is running for a moment each time.
    """
    restart_as_standby(members, status, node)
    if members.data.rejoining(node) or members.runtime.state(node).state is not State.RUNNING:
        return
    status = wait_until(
        lambda: _answered_or_exited(members, node),
        deadline=REJOIN_SECONDS,
        pause=0.05,
        waiting_for=f"{node} to answer or to end",
        hint=f"haop logs --node {node}",
        progress=lambda: members.work(node),
    )
    if (service := status.node(node).service).state is State.STOPPED and not service.needs_rebuild:
        restart_as_standby(members, status, node)


def _answered_or_exited(members: Members, node: str) -> ClusterStatus | None:
    status = members.observe()
    current = status.node(node)
    return status if isinstance(current, Reachable) or current.service.state is not State.RUNNING else None


def plan_rebuild(members: Members, status: ClusterStatus, node: str) -> str:
    """Return the plan of a rebuild, in a sentence; changes nothing.

    Raises:
        Refused: the node is the primary; or the primary has tablespaces, which cannot be cloned next to the old data.
        NoPrimary: there is no primary to clone.
    """
    _require_own_files(status, node)
    primary = members.primary_for(status, node)
    source = status.node(primary)
    tablespaces = (
        [location.name for location in source.server.absolute_paths if location.kind == "tablespace"]
        if isinstance(source, Reachable)
        else []
    )
    if tablespaces and status.node(node).service.state is not State.ABSENT:
        raise Refused(
            f"cannot rebuild {node}: tablespace {tablespaces[0]} of {primary} cannot be cloned beside that of {node}",
            hint=tablespace_removal(tablespaces[0]),
        )
    if status.node(node).service.state is State.ABSENT:
        return f"clone {primary} to {node}, which has no data"
    if members.data.rebuilding(node):
        return f"complete the rebuild of {node} from {primary}"
    kept_wal = f"; WAL that only {node} has is kept" if members.role_on_disk(node) is Role.PRIMARY else ""
    return f"clone {primary} to {node}, then delete the old data of {node}{kept_wal}"


class Rebuild:
    """One rebuild. If it fails before the clone is complete, the node gets its old data and its fence marker back."""

    def __init__(self, members: Members, node: str) -> None:
        self._members = members
        self._runtime = members.runtime
        self._node = node

    def run(self, note: EventCallback) -> None:
        """Clone, as long as that makes progress, then wait until the node streams.

        Raises:
            Refused: the node is the primary.
            NoPrimary: there is no primary to clone.
            HaopError: the clone failed, or the node does not stream after it.
        """
        project = self._members.project
        with claims.claim(project, [self._node], cloning=True), ExitStack() as cleanup:
            with claims.claim(project, [self._node]):
                primary = self._start_clone(cleanup, note)
            self._await_clone()
            wait_until(
                self._answers,
                deadline=_ANSWER_SECONDS,
                pause=0.05,
                waiting_for=f"{self._node} to answer",
                hint=f"haop logs --node {self._node}",
                progress=lambda: self._members.work(self._node),
            )
        note("cloned", self._node)
        self._runtime.start(self._members.services()[self._node])  # from now on Docker may restart it
        await_streaming(self._members, frozenset({self._node}), _FOLLOW_SECONDS)
        self._members.drop_slots_of_standby(self._node)
        note(f"streams from {primary}", self._node)

    def _start_clone(self, cleanup: ExitStack, note: EventCallback) -> str:
        """Stop the node and start its clone, unless that is under way; return the primary."""
        status = self._members.observe()
        primary = self._members.primary_for(status, self._node)
        state = status.node(self._node).service.state
        is_cloning = state is State.RUNNING and self._members.data.rebuilding(self._node)
        if not is_cloning:
            self._take_down(status)
            note("stopped", self._node)
            if self._members.sync:  # a clone from a backup begins with less WAL than the node has confirmed
                with guard_hold.hold(self._members.project):  # the guard changes the same record
                    primary = self._members.primary_for(self._members.observe(), self._node)
                    unconfirmed_standbys.doubt(self._members.project, primary)
                sync_standbys.restore(self._members)
        cleanup.enter_context(self._restored_on_error(start_again=state in {State.RUNNING, State.PAUSED}))
        if not is_cloning:  # else the clone may be complete by now, and nothing would remove a new marker
            self._members.data.readmit(self._node, rebuild=True)
        self._runtime.start(self._members.services()[self._node])
        note(f"clones {primary}", self._node)
        return primary

    def _take_down(self, status: ClusterStatus) -> None:
        if self._members.role_on_disk(self._node) is Role.PRIMARY:
            self._members.take_down(status, self._node)
        else:
            self._runtime.stop(self._node)

    @contextmanager
    def _restored_on_error(self, *, start_again: bool) -> Iterator[None]:
        # Asked first: in a volume, a standby that had no marker is left with one that makes it rejoin.
        was_fenced = self._runtime.state(self._node).fenced
        try:
            yield
        except BaseException:
            self._runtime.stop(self._node)  # stop the unfinished clone, also on Ctrl-C
            self._members.data.cancel_rebuild(self._node)
            if (was_fenced and self._runtime.state(self._node).fenced) or self._members.data.rebuilding(self._node):
                self._members.data.fence(self._node)
            elif start_again:
                self._runtime.start(self._members.services()[self._node])
            raise

    def _await_clone(self) -> None:
        def is_complete() -> bool:
            self._require_running()
            return not self._members.data.rebuilding(self._node)

        wait_until(
            is_complete,
            deadline=REJOIN_SECONDS,
            pause=0.05,
            waiting_for=f"{self._node} to be cloned",
            hint=f"haop logs --node {self._node}",
            progress=lambda: self._members.work(self._node),
        )

    def _answers(self) -> bool:
        """Return whether the node's server answers; raise if the node has exited.

        Call after the marker is gone: the node script also restores the old marker before it exits with an error.
        """
        self._require_running()
        return isinstance(self._members.observe().node(self._node), Reachable)

    def _require_running(self) -> None:
        if self._runtime.state(self._node).state in _EXITED:
            remark = lost_slot_remark(self._members, self._members.observe(), self._node)
            raise HaopError(
                f"rebuild of {self._node} failed: {self._members.exit_reason(self._node)}{remark}",
                hint=Hint(f"fix the cause, then run: haop rebuild {self._node}", "rebuild"),
            )
