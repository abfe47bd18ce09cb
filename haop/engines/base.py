"""What haop asks of a replication engine: streaming replication, or an HA manager."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol, TypeAlias, TypeVar, runtime_checkable

from haop.model.finding import Finding
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import Endpoint, Service
from haop.model.settings import Restarts
from haop.model.status import ClusterStatus
from haop.system.progress import Progress

ARCHIVED = "the archive"  # instead of the name of a dead primary

Plan_co = TypeVar("Plan_co", covariant=True)
Result_co = TypeVar("Result_co", covariant=True)
QUIET_SECONDS = 1.5  # a standby that confirms no new WAL for this long counts as gone, from the start of that time
# A node that streams, or is primary, for so long after a restart is not flapping: a guard restarts it at once again.
SETTLED_SECONDS = 5.0
REJOIN_SECONDS = 300.0  # time for a node to replay, or to be rewound, before it streams
# Called with each event ("fenced", "promoted", ...) and its node, as soon as it has happened.
Note: TypeAlias = Callable[[str, str], None]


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
        salvaged = f"salvaged {self.bytes} bytes of WAL of {self.node}, {span}, in {self.seconds:.2f} s"
        if self.complete:
            return salvaged
        if self.missing_bytes is None:
            place = f" (it would be in pg_wal of {self.node})" if self.node and self.node != ARCHIVED else ""
            missing = f"WAL after {self.reached} may be missing on {self.standby}{place}: {self.trouble}"
        else:
            place = f" (they are in {'' if self.node == ARCHIVED else 'pg_wal of '}{self.node})" if self.node else ""
            lacks = f"{self.missing_bytes} bytes of WAL, {self.reached} to {self.end}"
            missing = f"{lacks}, are missing on {self.standby}{place}: {self.trouble}"
        return f"{salvaged}; {missing}" if self.bytes else missing


def ignored(event: str, node: str) -> None:
    """A `Note` that does nothing."""


class Move(Protocol[Plan_co, Result_co]):
    """A change of roles."""

    @property
    def plan(self) -> Plan_co:
        """What `run` would do; changes nothing.

        Raises:
            Refused: it is not possible, or would lose data.
            NoPrimary: a node that it needs does not answer.
        """

    def run(self, progress: Progress, note: Note) -> Result_co:
        """Change the roles.

        Raises:
            HaopError: the message says how far it got, the hint what to do next.
        """


class Engine(Protocol):
    """Runs the nodes as one cluster with one primary, and changes their roles."""

    def services(self) -> Mapping[str, Service]:
        """One service for each node."""

    def places(self) -> Mapping[str, Endpoint]:
        """The address of each node for the other nodes; also of a cluster that they are filled from."""

    def observe(self, silent: frozenset[str] = frozenset()) -> ClusterStatus:
        """Query all nodes at once, except `silent` ones, which are known not to answer."""

    def check(self, services: Mapping[str, Service]) -> None:
        """Refuse a change of `haop.toml` that this engine cannot make to a cluster which exists.

        Raises:
            Refused: nothing was changed.
        """

    def findings(self, status: ClusterStatus) -> Iterable[Finding]:
        """What is wrong with the engine itself, beside what the servers say."""

    def cluster_lock(self, command: str) -> AbstractContextManager[None]:
        """No other machine's haop changes the cluster while the context is open.

        Raises:
            Refused: another one does.
        """

    def pause(self, *, on: bool) -> None:
        """Stop its own automatic failover, or resume it.

        Raises:
            Refused: it has none; the guard has.
        """

    def converge(self, services: Mapping[str, Service], progress: Progress, *, accept_loss: bool = False) -> str:
        """Bring the cluster up from any state, and verify replication. Returns what was done.

        Args:
            services: of the nodes, and of the sidecars, which start once there is a primary.
            progress: reports each step.
            accept_loss: over hosts, whether to start although a node that cannot be read may have later data.

        Raises:
            NoPrimary: no node may be the primary, or two are.
        """

    def rearrangement(self) -> Move[Sequence[str], None] | None:
        """The steps that changed hosts need before they get new files, a line for each that clients notice.

        None if the engine runs on one machine.
        """

    def record_hosts(self, *, forget_silent: bool) -> None:
        """Record where the cluster is deployed; with `forget_silent`, without removed hosts that do not answer."""

    def stop(self, node: str) -> None:
        """Stop a node cleanly. To stop all nodes, stop the primary first."""

    def pending(self, outdated: Collection[str] = ()) -> Restarts:
        """Everything that needs a restart; `outdated` services run with an older definition."""

    def restart(
        self,
        progress: Progress,
        nodes: frozenset[str] | None = None,
        *,
        rolling: bool = False,
        outdated: Collection[str] = (),
        note: Note = ignored,
    ) -> None:
        """Restart these nodes, or all: in place, or one after the other with a switchover."""

    def switchover(self, to: str | None) -> Move["Switch", tuple[str, ...]]:
        """Move the primary role to a standby. The result has a sentence for each standby that is not streaming yet."""

    def failover(self, to: str | None, *, accept_loss: bool = False) -> Move["Promotion", "Promotion"]:
        """Replace a failed primary; with `accept_loss`, even if acknowledged writes may be lost."""

    def rejoin(self, node: str) -> Move["Rejoining", str]:
        """Make a node a standby of the primary. The result says how."""

    def rebuild(self, node: str) -> Move[str, str]:
        """Replace the data of a node by a clone of the primary. The result is like that of `rejoin`."""

    def await_streaming(self, nodes: frozenset[str], deadline: float) -> ClusterStatus:
        """Wait until these nodes stream from the primary; with durability sync, also until they are synchronous.

        Raises:
            HaopError: a node cannot stream, or does not within `deadline` seconds.
        """

    def role_on_disk(self, node: str) -> Role | None:
        """The role in which a node would start with its data, whether or not it is running; None: it has no data."""

    @property
    def keeper(self) -> "Keeper | None":
        """For a guard; None if the engine promotes by itself."""

    def save_discarded_wal(self) -> str:
        """Save the WAL that a rewind or a rebuild discarded. Returns what was saved, "" if there was none."""

    def await_replay(self, position: Lsn, *, held: bool = False) -> None:
        """Wait until every standby has replayed that position; one with paused or delayed replay only if `held`.

        Raises:
            DeadlineExceeded: a standby has not.
        """


@runtime_checkable
class Restorable(Protocol):
    """An engine whose cluster can begin again with restored data."""

    def begin_again(self, node: str, primary: str) -> tuple[str, str] | None:
        """Stop all nodes, so that the cluster starts with the data that a restore has made beside those of this one.

        Args:
            node: beside whose data the restored ones are.
            primary: the node whose data are kept.

        Returns:
            The node and the folder with the primary's data of before; None if the log of `node` will tell.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class Examined:
    """What the files of a node say, whether or not its server answers."""

    role: Role | None  # in which it would start; None: it has no data
    rejoining: bool  # a clone or a rewind is in progress
    follows: str | None = None  # the upstream of a running standby that does not answer
    lacks: bool = False  # that upstream has lost WAL that the standby needs


class Keeper(Protocol):
    """The acts of a guard, for an engine that does not promote by itself. The guard decides when."""

    def reserve(self) -> None:
        """Reserve disk space for the records of a failover.

        Raises:
            OSError: there is none.
        """

    def stand_by(self, node: str, *, candidate: bool) -> None:
        """Keep a session on a node for a failover within the next seconds; or end it, if the node is no candidate."""

    def examine(self, node: str, *, silent: bool, primary: tuple[str, int, Lsn] | None) -> Examined:
        """Read the files of a node.

        Args:
            node: its name.
            silent: whether it is running, but its server does not answer.
            primary: the name, the timeline and the end of the WAL of the primary, if known.
        """

    def fail_over(self, note: Note, *, silent: frozenset[str], certain: bool) -> "Promotion":
        """Fence, salvage, promote. Unless `certain`, promote only a standby that has all WAL after the salvage."""

    def reinstate(self) -> tuple[str, ...]:
        """Make the fenced primary primary again, if there is certainly no other. Returns the nodes that were fenced."""

    def bring_back(self, node: str) -> str | None:
        """Start a node, or start to make it a standby. Returns what was started; None if that was not necessary."""

    def settle_in(self, node: str, since: datetime) -> str:
        """Drop the slots of a node that streams again. Returns how it became a standby."""

    def tidy(self, primary: str) -> str:
        """Clean up after a promotion, and repoint the standbys. Returns which discarded WAL was kept."""

    def reconcile(self, silent: frozenset[str], unconfirmed_seconds: Mapping[str, float]) -> tuple[str, ...]:
        """With durability sync, make the streaming standbys the synchronous ones. Returns the changes.

        Args:
            silent: nodes that do not answer.
            unconfirmed_seconds: for each standby, how long it has not confirmed new WAL.
        """

    def system(self, node: str) -> str:
        """The system identifier in the data of a node; "" if it cannot be read."""


@dataclass(frozen=True, slots=True)
class Switch:
    """A switchover: the primary stops, and the standby `new` is promoted."""

    old: str
    new: str

    def __str__(self) -> str:
        return f"from {self.old} to {self.new}"


@dataclass(frozen=True, slots=True)
class Promotion:
    """What a failover will do, or has done: fence these nodes, then promote that one."""

    node: str
    fence: tuple[str, ...]
    salvaged: tuple[Salvage, ...] = ()  # from the dead primary; if it lacks WAL, also from the archive
    ready_sooner: str | None = None  # ready sooner: promoted instead if it has the same WAL after the salvage
    reinstated: bool = False  # a former primary, reinstated without the writes of later primaries
    without: tuple[str, ...] = ()  # hosts that are given up; they must not start again with their data

    def __str__(self) -> str:
        """What was done, for the audit trail."""
        if self.reinstated:
            return f"{self.node} is primary again; the writes of later primaries are lost"
        before = f"fenced {', '.join(self.fence)}; " if self.fence else ""
        before += f"gave up {', '.join(self.without)}; " if self.without else ""
        return f"{before}promoted {self.node}" + "".join(f"; {each}" for each in self.told)

    @property
    def complete(self) -> bool:
        """Whether the standby had all acknowledged writes, as far as the salvage shows."""
        return not self.salvaged or any(each.complete for each in self.salvaged)

    @property
    def told(self) -> tuple[str, ...]:
        """What was salvaged, in sentences; if a salvage was complete, only that one."""
        complete = tuple(each.summary for each in self.salvaged if each.complete)
        return complete or tuple(each.summary for each in self.salvaged)

    @property
    def salvaged_bytes(self) -> int:
        """Bytes of WAL that only a dead primary had."""
        return sum(each.bytes for each in self.salvaged)


@dataclass(frozen=True, slots=True)
class Rejoining:
    """What a rejoin will do, in a sentence, and whether it discards writes that only that node has."""

    summary: str
    rewinds: bool = False

    def __str__(self) -> str:
        return self.summary


@runtime_checkable
class Replaceable(Protocol):
    """An engine whose cluster can take the place of another cluster, or give its place to one."""

    def follow(self, progress: Progress) -> None:
        """Copy the cluster that `moved.source` names, and go on replicating from it. Nobody can write here.

        Raises:
            Refused: it has data that cannot follow.
        """

    def await_last(self, last: Lsn) -> None:
        """Wait until every node of the copy that runs has the record at that position.

        Raises:
            HaopError: it does not arrive, or no node runs.
        """

    def retire(self, progress: Progress) -> Lsn:
        """Stop all nodes cleanly. Returns the position of the primary's last record. `up` would undo it.

        Raises:
            HaopError: the primary did not shut down cleanly.
        """

    def seal(self) -> None:
        """From now on no node becomes a primary by itself, whoever starts it and from where.

        Raises:
            HaopError: that is not possible now.
        """

    def unsealable(self) -> str | None:
        """Why `seal` is not possible now; None if it is."""

    def take_over(self, last: Lsn, progress: Progress) -> None:
        """Promote a node that has that record, unless it was done before.

        Raises:
            HaopError: none has it; nothing was promoted.
        """
