"""`PatroniEngine`: haop deploys the cluster, requests changes from Patroni, and waits until it observes them."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager

from haop.core.engines import discarded_wal
from haop.core.engines.base import EventCallback, LockNeeds, ignore_event
from haop.core.engines.nodes import await_final_record, await_replay
from haop.core.engines.patroni import (
    converge,
    dynamic_configuration,
    etcd_members,
    findings,
    host_changes,
    move,
    pause_timer,
    restart,
    restore,
    roles,
    shutdown,
    standbys,
    upgrade,
)
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.failover import Failover
from haop.core.engines.patroni.kept_wal import KeptOnHosts
from haop.core.project import losses, unskipped_ids
from haop.core.project.audit import record
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.finding import Finding
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import Service
from haop.model.settings import Restarts
from haop.model.status import ClusterStatus
from haop.system.progress import NO_PROGRESS, Progress


class PatroniEngine(PatroniNodes):
    """A `Distributed` engine that fails over by itself, with a quorum of etcd members."""

    def check(self, services: Mapping[str, Service]) -> None:
        """Refuse a standby cluster, which has no primary of its own."""
        dynamic_configuration.require_unsealed(self)

    def findings(self, status: ClusterStatus) -> Iterable[Finding]:
        unskipped = unskipped_ids.findings(self.project) if status.primary else ()
        return (*findings.findings(self, status), *findings.differences(self, status), *unskipped)

    @contextmanager
    def cluster_lock(self, command: str, needs: LockNeeds) -> Iterator[None]:
        """Hold the lock in etcd. If etcd does not run yet, `converge` takes it later."""
        self.lock = self.shared_lock(command)
        if not (locked := self.lock.acquire()) and needs != "etcd may be full":
            findings.require_no_space_alarm(self)
        if not locked and needs == "needs etcd":
            raise Refused(
                "no member of etcd answers, or they have no majority",
                hint=Hint("haop status; start them: haop up", "up"),
            )
        try:
            if locked and command != "down":
                upgrade.require_current(self)
            yield
        except KeyboardInterrupt:
            if self.lock.lost:
                problem = (
                    "this machine was cut off from etcd for too long: another operator may be running a command by now"
                )
                raise HaopError(problem, hint="haop status, then repeat this command") from None
            raise
        finally:
            self.lock.release()

    def pause(self, *, on: bool, seconds: float | None = None) -> None:
        """Turn Patroni's maintenance mode on or off; it is stored in etcd, and so applies to every operator."""
        if seconds:
            pause_timer.start(self, seconds)
        changes = {"pause": on or None, pause_timer.FLAG: bool(seconds) or None}
        try:
            self.request(self.any_member(), "/config", changes, method="PATCH")
        except ConnectionFailed:
            dynamic_configuration.change(self, changes)
        record(self.project, "guard pause" if on else "guard resume", "Patroni, for every operator")

    def converge(
        self,
        services: Mapping[str, Service],
        progress: Progress,
        *,
        accept_loss: bool = False,
        before_clones: Callable[[], None] | None = None,
    ) -> str:
        """Start etcd, then the node with the most advanced data, then the others."""
        losses.reserve(self.project)
        done = converge.Converging(self, services, progress, accept_loss=accept_loss).run(before_clones)
        return done + discarded_wal.collect_in_step(self.project, KeptOnHosts(self), progress)

    def plan_host_changes(self) -> host_changes.HostChanges:
        return host_changes.HostChanges(self)

    def record_hosts(self, *, forget_silent: bool) -> None:
        host_changes.record(self, forget_silent=forget_silent)

    def stop(self, node: str) -> None:
        """Stop a node, whose Patroni shuts the server down cleanly.

        No other node is promoted until the next `haop up`.
        """
        shutdown.stop(self, node)

    def pending(self, outdated: Collection[str] = ()) -> Restarts:
        """Return the settings and services that need a restart."""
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
        """Restart the standbys first; then the primary, in place or as a standby after a switchover."""
        restart.restart(self, progress, nodes, rolling=rolling, outdated=outdated, note=note)

    def switchover(self, to: str | None) -> roles.Switchover:
        """Switch over to `to`, or to the standby that has replayed the most WAL."""
        return roles.Switchover(self, to)

    def failover(self, to: str | None, *, accept_loss: bool = False) -> Failover:
        """Return the failover that Patroni does not do by itself: to a standby that may lack writes."""
        return Failover(self, to, accept_loss=accept_loss)

    def rejoin(self, node: str) -> standbys.Rejoin:
        """Start the node; Patroni rewinds it if necessary."""
        return standbys.Rejoin(self, node)

    def rebuild(self, node: str) -> standbys.Rebuild:
        """Return the role change in which Patroni reinitialises the node from the primary."""
        return standbys.Rebuild(self, node)

    @property
    def guard_operations(self) -> None:
        """The guard's operations: None, because the guard must not compete with Patroni's failover."""
        return None

    def has_lost(self, node: str) -> bool:
        return restore.has_lost(self, node)

    def activate_restored_data(self, node: str, primary: str) -> tuple[str, str]:
        """Stop all nodes, and switch the cluster to the restored data of `node`.

        Starts etcd first: it may be down after a total loss.
        """
        converge.Converging(self, self.services(), NO_PROGRESS).start_etcd()
        return restore.activate_restored_data(self, node, primary)

    @property
    def image(self) -> str | None:
        return self.services()[self.spec.nodes[0].name].image

    def prepare_upgrade(self, progress: Progress) -> None:
        upgrade.prepare(self, progress)

    def begin_upgrade(self, progress: Progress) -> None:
        upgrade.begin(self, progress)

    def keep_primary(self, node: str) -> None:
        upgrade.keep_primary(self, node)

    def start_primary(self, node: str) -> None:
        upgrade.start_primary(self, node)

    def await_replay(self, position: Lsn, *, held: bool = False) -> None:
        status = self.observe()
        await_replay(self, position, status.standbys if held else status.replaying)

    def save_discarded_wal(self) -> str:
        return discarded_wal.collect(self.project, KeptOnHosts(self)).removeprefix("; ")

    def follow(self, progress: Progress) -> None:
        move.follow(self, progress)

    def retire(self, progress: Progress) -> Lsn:
        return move.retire(self, progress)

    def seal(self) -> None:
        move.seal(self)

    def unsealable_reason(self) -> str | None:
        return None if etcd_members.has_majority(self) else "etcd has no majority there"

    def await_final_record(self, last: Lsn) -> None:
        await_final_record(self, last)

    def take_over(self, last: Lsn, progress: Progress) -> None:
        move.take_over(self, last, progress)
