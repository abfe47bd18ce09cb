"""The protocols of a replication engine (streaming replication, or an HA manager), and their plans and results."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal, Protocol, TypeVar, runtime_checkable

from haop.errors import HaopError
from haop.model.finding import Finding
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import Endpoint, Service
from haop.model.settings import Restarts
from haop.model.status import ClusterStatus
from haop.model.text import size
from haop.system.progress import Progress
from haop.system.waiting import WorkProbe

ARCHIVED = "the archive"  # instead of the name of a dead primary

Plan_co = TypeVar("Plan_co", covariant=True)
Result_co = TypeVar("Result_co", covariant=True)
QUIET_SECONDS = 1.5  # a standby that confirms no new WAL for this long counts as lost since that time began
# A node that streams, or is primary, this long after a restart is not flapping: the guard restarts it without backoff.
SETTLED_SECONDS = 5.0
REJOIN_SECONDS = 300.0  # time for a node to replay, or to be rewound, before it streams
# Called with each event ("fenced", "promoted", ...) and its node, as soon as it has happened.
type EventCallback = Callable[[str, str], None]

# What a command needs to take the lock of a cluster over several hosts.
type LockNeeds = Literal[
    "needs etcd",
    "etcd may be down",  # the command may start before etcd does
    "etcd may be full",  # or down; the command writes nothing there
]


@dataclass(frozen=True, slots=True, kw_only=True)
class Salvage:
    """WAL of a dead primary that a standby lacked, and how much of it the standby has replayed."""

    node: str | None  # the dead primary, or the archive; None: no node has a primary's data
    standby: str
    begin: Lsn  # the standby's position before the salvage
    end: Lsn | None  # the end of the dead primary's WAL; None: unknown
    reached: Lsn  # the standby's position now
    seconds: float
    trouble: str | None = None  # why the salvage is incomplete
    damaged: bool = False  # the WAL is damaged, and the salvage therefore incomplete

    @property
    def complete(self) -> bool:
        """Whether the standby has all WAL of the dead primary."""
        return self.trouble is None

    @property
    def bytes(self) -> int:
        """Bytes of the dead primary's WAL that the standby has replayed."""
        return max(0, self.reached - self.begin)

    @property
    def missing_bytes(self) -> int | None:
        """Bytes of WAL that the standby still lacks; None: unknown."""
        if self.complete:
            return 0
        return max(0, self.end - self.reached) if self.end else None

    @property
    def summary(self) -> str:
        """The result in one sentence."""
        if self.complete and not self.bytes:
            return f"{self.standby} already had all WAL of {self.node}"
        span = f"{self.begin} to {self.reached}"
        source = self.node or "an earlier primary"
        salvaged = f"salvaged {self.bytes} bytes of WAL of {source}, {span}, in {self.seconds:.2f} s"
        if self.complete:
            return salvaged
        if self.missing_bytes is None:
            location = f" (it would be in pg_wal of {self.node})" if self.node and self.node != ARCHIVED else ""
            missing = f"WAL after {self.reached} may be missing on {self.standby}{location}: {self.trouble}"
        else:
            location = f" (they are in {'' if self.node == ARCHIVED else 'pg_wal of '}{self.node})" if self.node else ""
            lacks = f"{self.missing_bytes} bytes of WAL, {self.reached} to {self.end}"
            missing = f"{lacks}, are missing on {self.standby}{location}: {self.trouble}"
        return f"{salvaged}; {missing}" if self.bytes else missing


def ignore_event(event: str, node: str) -> None:
    """Do nothing with an event; the default callback."""


class Move(Protocol[Plan_co, Result_co]):
    """A role change with a plan that can be shown first: switchover, failover, rejoin or rebuild."""

    @property
    def plan(self) -> Plan_co:
        """The planned change. Reading it changes nothing.

        Raises:
            Refused: the change is impossible, or would lose data.
            NoPrimary: a required node does not answer.
        """

    def run(self, progress: Progress, note: EventCallback) -> Result_co:
        """Change the roles.

        Raises:
            HaopError: the message names the failed step, and the hint gives the next command.
        """


class Engine(Protocol):
    """Brings the servers up, and observes them. The protocols below have what only some engines can do."""

    def services(self) -> Mapping[str, Service]:
        """Return the service definitions of the nodes, by name."""

    def peer_endpoints(self) -> Mapping[str, Endpoint]:
        """Return the address at which peers reach each node, and the source cluster of a `haop move`."""

    def observe(self, silent: frozenset[str] = frozenset()) -> ClusterStatus:
        """Query all nodes at once, except `silent` ones, which are known not to answer."""

    def check(self, services: Mapping[str, Service]) -> None:
        """Refuse a change of `haop.toml` that this engine cannot apply to an existing cluster.

        Raises:
            Refused: nothing was changed.
        """

    def findings(self, status: ClusterStatus) -> Iterable[Finding]:
        """Return findings about the engine itself, in addition to those about the PostgreSQL servers."""

    def converge(
        self,
        services: Mapping[str, Service],
        progress: Progress,
        *,
        accept_loss: bool = False,
        before_clones: Callable[[], None] | None = None,
    ) -> str:
        """Bring the cluster up from any state, and verify replication. Returns what was done.

        Args:
            services: of the nodes, and of the sidecars, which start once there is a primary.
            progress: reports each step.
            accept_loss: over hosts, whether to start although a node that cannot be read may have later data.
            before_clones: called once the primary and the sidecars run, if a standby has to be cloned or rejoined.

        Raises:
            NoPrimary: no node may be the primary, or two are.
        """

    def stop(self, node: str) -> None:
        """Stop a node cleanly. To stop all nodes, stop the primary first."""

    def pending(self, outdated: Collection[str] = ()) -> Restarts:
        """Return the settings and services that need a restart; `outdated` services run with an older definition."""

    def role_on_disk(self, node: str) -> Role | None:
        """Return the role in which a running or stopped node would start with its data; None if it has no data."""

    @property
    def guard_operations(self) -> GuardOperations | None:
        """The operations that the guard uses; None if the engine fails over by itself."""


@runtime_checkable
class Replicating(Engine, Protocol):
    """An engine with standbys, which changes the roles of its nodes."""

    def switchover(self, to: str | None) -> Move[Switch, tuple[str, ...]]:
        """Move the primary role to a standby. The result has a sentence for each standby that is not streaming yet."""

    def failover(self, to: str | None, *, accept_loss: bool = False) -> Move[Promotion, Promotion]:
        """Replace a failed primary; with `accept_loss`, even if acknowledged writes may be lost."""

    def rejoin(self, node: str) -> Move[Rejoining, str]:
        """Make a node a standby of the primary. The result says how."""

    def rebuild(self, node: str) -> Move[str, str]:
        """Replace the data of a node by a clone of the primary. The result says how it became a standby."""

    def restart(
        self,
        progress: Progress,
        nodes: frozenset[str] | None = None,
        *,
        rolling: bool = False,
        outdated: Collection[str] = (),
        note: EventCallback = ignore_event,
    ) -> None:
        """Restart these nodes, or all: in place, or one after the other with a switchover."""

    def await_streaming(self, nodes: frozenset[str], deadline: float) -> ClusterStatus:
        """Wait until these nodes stream from the primary; with durability sync, also until they are synchronous.

        Raises:
            HaopError: a node cannot stream, or does not within `deadline` seconds.
        """

    def await_replay(self, position: Lsn, *, held: bool = False) -> None:
        """Wait until every standby has replayed that position; one with paused or delayed replay only if `held`.

        Raises:
            DeadlineExceeded: a standby has not.
        """

    def save_discarded_wal(self) -> str:
        """Save the WAL that a rewind or a rebuild discarded. Returns what was saved, "" if there was none."""


@runtime_checkable
class Distributed(Replicating, Protocol):
    """An engine over several hosts, which fails over by itself and has several operators."""

    def cluster_lock(self, command: str, needs: LockNeeds) -> AbstractContextManager[None]:
        """Exclude haop commands on other machines from changing the cluster while the context is open.

        Raises:
            Refused: another command holds the lock.
        """

    def pause(self, *, on: bool, seconds: float | None = None) -> None:
        """Pause or resume the engine's own automatic failover. With `seconds`, the pause ends by itself."""

    def plan_host_changes(self) -> Move[Sequence[str], None]:
        """Return the steps that changed hosts need before they get new files.

        The plan lists those that interrupt clients.
        """

    def record_hosts(self, *, forget_silent: bool) -> None:
        """Record the hosts of the deployment; `forget_silent` drops removed hosts that do not answer."""

    def has_lost(self, node: str) -> bool:
        """Return whether a node of unknown state takes no part in the cluster, so a restore can do without it."""


@runtime_checkable
class Restorable(Protocol):
    """An engine whose cluster can be restarted on restored data."""

    def activate_restored_data(self, node: str, primary: str) -> tuple[str, str] | None:
        """Stop all nodes, and arrange that the cluster next starts on the data directory that a restore has made.

        Args:
            node: the node whose volume has the restored data directory, next to its current one.
            primary: the node whose current data directory is kept.

        Returns:
            The node and the path of the primary's previous data directory; None if the log of `node`, or a warning,
            names it.
        """


@runtime_checkable
class Upgradable(Protocol):
    """An engine that acts by itself, and so must take part in `haop upgrade`. Each method is safe to repeat."""

    @property
    def image(self) -> str | None:
        """The name of the image that the engine builds for the nodes."""

    def prepare_upgrade(self, progress: Progress) -> None:
        """Build the nodes' image for the new version where it is missing.

        The cluster may run another version, and does not change.

        Raises:
            Refused: the engine would not start a node.
        """

    def begin_upgrade(self, progress: Progress) -> None:
        """Refuse the commands of other operators' machines, until `converge` has found a primary."""

    def keep_primary(self, node: str) -> None:
        """Prevent the promotion of any standby until the cluster is next brought up.

        Raises:
            HaopError: that cannot be ensured, or the node is not the primary.
        """

    def start_primary(self, node: str) -> None:
        """Start a node as the primary, unless there is one. Its data may have another system identifier than before.

        Raises:
            NoPrimary: it does not start.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskState:
    """The state of a node according to its data directory, whether or not its server answers."""

    role: Role | None  # the role in which the node would start; None: it has no data
    rejoining: bool  # a clone or a rewind is in progress
    upstream: str | None = None  # the upstream of a running standby that does not answer
    needs_lost_wal: bool = False  # that upstream has lost WAL that the standby needs


class GuardOperations(Protocol):
    """The guard's operations on an engine without automatic failover. The guard decides when to call them."""

    def forget(self) -> None:
        """Remove the records of a failover: the data of the nodes are deleted."""

    def reserve(self) -> None:
        """Reserve disk space for the records of a failover.

        Raises:
            OSError: the disk is full.
        """

    def highest_timeline(self) -> int:
        """Return the highest timeline that any node has begun."""

    def adopt_configuration(self) -> None:
        """Set the passwords, and reload the settings, that `docker compose up` has applied."""

    def keep_spare_session(self, node: str, *, candidate: bool) -> None:
        """Keep a spare session on a failover candidate; close the session if the node is not a candidate."""

    def examine(self, node: str, *, silent: bool, primary: tuple[str, int, Lsn] | None) -> DiskState:
        """Return a node's role and replication state according to its data directory.

        Args:
            node: the node's name.
            silent: whether the node is running, but its server does not answer.
            primary: the name, the timeline and the end of the WAL of the primary, if known.
        """

    def fail_over(
        self, note: EventCallback, *, silent: frozenset[str], certain: bool, flushed: tuple[str, int, Lsn] | None = None
    ) -> Promotion:
        """Fence the failed primary, salvage its WAL, and promote a standby.

        Unless `certain`, promote only a standby that has all acknowledged writes.

        `flushed` is the primary, its timeline and the end of its WAL, as last seen.
        """

    def reinstate(self) -> str:
        """Reinstate the fenced primary, if there is certainly no other. Returns it."""

    def start_rejoin(self, node: str) -> str | None:
        """Start a node, or begin its rejoin. Returns what was started; None if nothing was necessary."""

    def finish_rejoin(self, node: str, since: datetime) -> str:
        """Drop the slots of a node that streams again. Returns how it became a standby."""

    def finish_promotion(self, primary: str) -> str:
        """Clean up after a promotion, and repoint the standbys. Returns which discarded WAL was kept."""

    def reconcile(self, silent: frozenset[str], unconfirmed_seconds: Mapping[str, float]) -> tuple[str, ...]:
        """With durability sync, make the streaming standbys the synchronous ones. Returns the changes.

        Args:
            silent: nodes that do not answer.
            unconfirmed_seconds: for each standby, how long it has not confirmed new WAL.
        """

    def system_identifier(self, node: str) -> str:
        """Return the system identifier in the data of a node; "" if it cannot be read."""


@dataclass(frozen=True, slots=True)
class Switch:
    """A switchover: the primary stops, and the standby `new` is promoted."""

    old: str
    new: str

    def __str__(self) -> str:
        return f"from {self.old} to {self.new}"


@dataclass(frozen=True, slots=True)
class Promotion:
    """The plan or the result of a failover: fence the nodes in `fence`, then promote `node`."""

    node: str
    fence: tuple[str, ...]
    salvaged: tuple[Salvage, ...] = ()  # from the dead primary; if it lacks WAL, also from the archive
    ready_sooner: str | None = (
        None  # a standby with less to replay: promoted instead if the salvage gives it the same WAL
    )
    reinstated: bool = False  # a former primary; unless `confirmed`, without the writes of later primaries
    without: tuple[str, ...] = ()  # abandoned hosts; they must not start again with their data
    confirmed: bool = False  # that node has every acknowledged commit
    skipped_ids: bool = False  # the sequences have skipped the ids that lost commits may have had
    skip_failure: HaopError | None = None
    risk: str | None = None  # why it may lack some; in a plan only with `--accept-loss`, and before the salvage
    candidates: Mapping[str, str] = field(default_factory=dict)  # what each node has; read only if writes may be lost

    def __str__(self) -> str:
        """Return what was done, for the audit trail."""
        if self.reinstated:
            return f"{self.node} is primary again{'' if self.confirmed else '; the writes of later primaries are lost'}"
        before = f"fenced {', '.join(self.fence)}; " if self.fence else ""
        before += f"gave up {', '.join(self.without)}; " if self.without else ""
        return f"{before}promoted {self.node}" + "".join(f"; {each}" for each in self.salvage_summaries)

    @property
    def complete(self) -> bool:
        """Whether the standby had all acknowledged writes, as far as the salvage shows."""
        return not self.salvaged or any(each.complete for each in self.salvaged)

    @property
    def loss(self) -> str:
        """The writes that the promotion loses, as a phrase that completes "Lost: "."""
        if self.reinstated:
            return (
                f"nothing; {self.node} was the last primary"
                if self.confirmed
                else f"the commits of the primaries after {self.node}"
            )
        if self.confirmed and (complete := next((each for each in self.salvaged if each.complete), None)):
            return f"nothing; {self.node} has all WAL of {complete.node}"
        if self.confirmed:
            return f"nothing; {self.node} has every acknowledged commit"
        if gap := next((each for each in self.salvaged if each.missing_bytes), None):
            return f"the commits in {size(gap.missing_bytes or 0)} of WAL, {gap.reached} to {gap.end}"
        troubles = (each.trouble for each in self.salvaged if each.trouble)
        why = next(troubles, "the WAL of the last primary was not read")
        return f"possibly the last commits: {why}"

    @property
    def salvage_summaries(self) -> tuple[str, ...]:
        """The summaries of the salvages; only of the complete ones, if there are any."""
        complete = tuple(each.summary for each in self.salvaged if each.complete)
        if self.confirmed and self.salvaged and not complete:
            return (f"nothing is lost: {self.node} has every commit that a standby confirmed",)
        return complete or tuple(each.summary for each in self.salvaged)

    @property
    def salvaged_bytes(self) -> int:
        """Bytes of WAL that only a dead primary had."""
        return sum(each.bytes for each in self.salvaged)


@dataclass(frozen=True, slots=True)
class Rejoining:
    """The plan of a rejoin in one sentence, and whether it discards writes that only that node has."""

    summary: str
    rewinds: bool = False

    def __str__(self) -> str:
        return self.summary


@runtime_checkable
class Replaceable(Protocol):
    """An engine whose cluster can replace another cluster, or be replaced by one (`haop move`)."""

    def follow(self, progress: Progress) -> None:
        """Clone the source of a move, and keep replicating from it as a read-only standby cluster.

        Raises:
            Refused: the existing data cannot follow that cluster.
        """

    def await_final_record(self, last: Lsn) -> None:
        """Wait until every running node of the standby cluster has received the WAL record at `last`.

        Raises:
            HaopError: the record does not arrive, or no node is running.
        """

    def retire(self, progress: Progress) -> Lsn:
        """Stop all nodes cleanly. Returns the position of the primary's last record. `up` would undo it.

        Raises:
            HaopError: the primary did not shut down cleanly.
        """

    def seal(self) -> None:
        """Prevent every node from becoming a primary, regardless of how and from where it is started.

        Raises:
            HaopError: the cluster cannot be sealed at the moment.
        """

    def unsealable_reason(self) -> str | None:
        """Return why the nodes cannot be barred from becoming primary at the moment; None if they can."""

    def take_over(self, last: Lsn, progress: Progress) -> None:
        """Promote a node that has the WAL record at `last`, unless a node is already promoted.

        Raises:
            HaopError: no node has the record; nothing was promoted.
        """


@runtime_checkable
class Following(Replaceable, Protocol):
    """An engine whose first node can be a lasting standby of a cluster on another machine (`haop follow`)."""

    def start_follower(self, cloning: WorkProbe, *, rebuild: bool = False) -> None:
        """Start, clone or rewind the follower's node; `cloning` is the progress of its base backup.

        Raises:
            HaopError: it did not start; after a rebuild it has its old data again.
        """

    def promote_follower(self, *, is_lossless: bool) -> None:
        """Make the follower's node the primary, unless it is. `is_lossless`: it has the other cluster's last record."""

    def finish_skip(self, name: str) -> None:
        """Skip ids ahead if that is due and the node is primary, and open the node to clients."""

    def reinstate_primary(self, former: str) -> None:
        """Start the last primary again, after `former` was fenced for a hand-over."""
