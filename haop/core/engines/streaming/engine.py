"""`StreamingEngine`: implements the engine protocols by delegating to the modules of this package."""

from collections.abc import Callable, Collection, Mapping

from haop.core.engines import discarded_wal
from haop.core.engines.base import EventCallback, Rejoining, ignore_event
from haop.core.engines.nodes import await_final_record, await_replay
from haop.core.engines.streaming import (
    converge,
    follower,
    following,
    move,
    recovery,
    rejoin,
    restart,
    sync_standbys,
    unconfirmed_standbys,
)
from haop.core.engines.streaming.failover import Failover, PromotionPolicy
from haop.core.engines.streaming.guard_actions import StreamingGuardOperations
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.shutdown import stop_cleanly
from haop.core.engines.streaming.switchover import Switchover
from haop.core.project import guard_hold, losses, unskipped_ids
from haop.model.finding import Finding
from haop.model.lsn import Lsn
from haop.model.service import Service, State
from haop.model.settings import Restarts
from haop.model.status import ClusterStatus
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import WorkProbe


class StreamingEngine(Members):
    """A `Replicating` engine that fences and promotes without a quorum, because its runtime controls every process."""

    def check(self, services: Mapping[str, Service]) -> None:
        """Refuse nothing: this engine can apply every change of `haop.toml`."""

    def findings(self, status: ClusterStatus) -> tuple[Finding, ...]:
        return (*unskipped_ids.findings(self.project),) if status.primary else ()

    def converge(
        self,
        services: Mapping[str, Service],
        progress: Progress,
        *,
        accept_loss: bool = False,
        before_clones: Callable[[], None] | None = None,
    ) -> str:
        losses.reserve(self.project)
        done = str(converge.converge(self, services, progress, before_clones))
        done += discarded_wal.collect_in_step(self.project, self.data, progress)
        # That WAL may have shown a loss.
        if unskipped_ids.is_due(self.project) and (primary := self.observe().primary):
            self.finish_skip(primary.name)
        return done

    def stop(self, node: str) -> None:
        """Shut a node down cleanly. A failing `archive_command` does not block it."""
        stop_cleanly(self, node)

    def pending(self, outdated: Collection[str] = ()) -> Restarts:
        """Reload the servers, and return the settings and services that need a restart.

        A server lists such settings only after it has reloaded its files.
        """
        restart.reload(self, self.observe())
        return restart.pending(self, outdated)

    def restart(
        self,
        progress: Progress,
        nodes: frozenset[str] | None = None,
        *,
        rolling: bool = False,
        outdated: Collection[str] = (),
        note: EventCallback = ignore_event,
    ) -> None:
        """Restart in an order in which no standby ever has a lower setting than its primary."""
        waiting = self.pending(outdated)
        if rolling:
            restart.rolling(self, progress, waiting, nodes, note)
        elif nodes is None:
            restart.all_in_place(self, progress, note)
        else:
            for node in sorted(nodes):
                restart.in_place(self, node, progress, note)

    def switchover(self, to: str | None) -> Switchover:
        """Switch over to `to`, or to the standby that has replayed the most WAL."""
        return Switchover(self, to)

    def failover(self, to: str | None, *, accept_loss: bool = False) -> Failover:
        """Fail over to `to`, or to the most advanced standby."""
        return Failover(self, to, PromotionPolicy.of(self, accept_loss=accept_loss))

    def rejoin(self, node: str) -> Rejoin:
        """Return the role change that makes a node a standby: it follows the primary if it can, else it is rewound."""
        return Rejoin(self, node)

    def rebuild(self, node: str) -> Rebuild:
        """Return the role change that replaces a node's data by a clone.

        The node keeps its old data until the clone is complete.
        """
        return Rebuild(self, node)

    def activate_restored_data(self, node: str, primary: str) -> None:
        """Stop all nodes, mark `node` to start on its restored data, and mark the others for a rebuild.

        If haop is killed meanwhile, `haop up` completes the restore.
        """
        unconfirmed_standbys.forget(self.project)  # the standbys have confirmed commits of other data
        for other in (each.name for each in self.spec.nodes if each.name != node):
            if self.runtime.state(other).state is not State.ABSENT:
                self.data.fence(other)
                self.data.readmit(other, rebuild=True)
        self.data.replace(node)
        self.promotions.settle(node)
        self.runtime.stop(node)

    def await_streaming(self, nodes: frozenset[str], deadline: float) -> ClusterStatus:
        """Wait until these nodes stream from the primary, and restore the synchronous standbys.

        A standby that follows a former primary is repointed to the new one.
        """
        status = following.await_streaming(self, nodes, deadline)
        sync_standbys.restore(self)
        return status

    @property
    def guard_operations(self) -> StreamingGuardOperations:
        """The guard's operations on this cluster.

        A new object on each access; the caller keeps it, because it tracks how long each standby has streamed.
        """
        return StreamingGuardOperations(self)

    def await_replay(self, position: Lsn, *, held: bool = False) -> None:
        status = self.observe()
        await_replay(self, position, status.standbys if held else status.replaying)

    def save_discarded_wal(self) -> str:
        """Save the WAL that a rewind or rebuild discarded in `.haop/salvage/`, and return a summary."""
        return discarded_wal.collect(self.project, self.data).removeprefix("; ")

    def follow(self, progress: Progress) -> None:
        move.follow(self, progress)

    def retire(self, progress: Progress) -> Lsn:
        return move.retire(self, progress)

    def seal(self) -> None:
        """Do nothing to bar the nodes from becoming primary: `retire` has fenced them."""

    def unsealable_reason(self) -> str | None:
        return None

    def await_final_record(self, last: Lsn) -> None:
        await_final_record(self, last)

    def take_over(self, last: Lsn, progress: Progress) -> None:
        move.take_over(self, last, progress)

    def start_follower(self, cloning: WorkProbe, *, rebuild: bool = False) -> None:
        follower.start(self, cloning, rebuild=rebuild)

    def promote_follower(self, *, is_lossless: bool) -> None:
        follower.promote(self, is_lossless=is_lossless)

    def reinstate_primary(self, former: str) -> None:
        with guard_hold.hold(self.project):
            recovery.recover(self, former)


class Rejoin:
    """Make a node a standby of the primary."""

    def __init__(self, members: Members, node: str) -> None:
        self._members = members
        self._node = node

    @property
    def plan(self) -> Rejoining:
        """Whether the node can follow, or is rewound."""
        return rejoin.plan_rejoin(self._members, self._members.observe(), self._node)

    def run(self, progress: Progress, note: EventCallback) -> str:
        """Make the node a standby of the primary. Returns what the node script decided."""
        begun = SYSTEM_CLOCK.now()
        rejoin.rejoin(self._members, self._node, note)
        sync_standbys.restore(self._members)
        return self._members.last_decision(self._node, begun)


class Rebuild:
    """Replace the data of a node by a clone."""

    def __init__(self, members: Members, node: str) -> None:
        self._members = members
        self._node = node

    @property
    def plan(self) -> str:
        """A sentence that names the clone's source and the discarded data."""
        return rejoin.plan_rebuild(self._members, self._members.observe(), self._node)

    def run(self, progress: Progress, note: EventCallback) -> str:
        """Replace the node's data by a clone of the primary, and wait until it streams.

        Returns what the node script decided.
        """
        begun, title = SYSTEM_CLOCK.now(), f"rebuild {self._node}: stop it, clone the primary, start streaming"
        with progress.step(title):
            rejoin.Rebuild(self._members, self._node).run(note)
            sync_standbys.restore(self._members)
        return self._members.last_decision(self._node, begun)
