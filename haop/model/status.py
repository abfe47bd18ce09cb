"""The cluster as it is observed. A node that does not answer is a value, not an exception."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from haop.errors import Degraded, HaopError, NoPrimary, Refused
from haop.model.hint import Hint
from haop.model.history import History, most_advanced_first
from haop.model.lsn import Lsn
from haop.model.server import Fork, Role, Sender, Server, Slot
from haop.model.service import Endpoint, ServiceState, State
from haop.model.text import plural, size

FULL = "53300"  # too_many_connections


class NoAnswer(StrEnum):
    """Why a probe got no answer."""

    SILENT = "no answer in time"
    HUNG = "a new session gets no answer"
    STARVED = "no answer in time, on a machine that lets every program wait"
    REFUSED = "connection refused"
    STOPPED = "all its processes are stopped"
    PAUSED = "stopped within guard.stopped_after"
    LOST = "the connection was lost"
    ENDED = "the connection was ended by an administrator"
    STARTING = "starting up or in recovery"
    BROKEN = "the query failed"
    DENIED = "the server is running, but refuses the connection"
    BLOCKED = "the server works, but haop cannot reach its published port"

    @property
    def may_be_route(self) -> bool:
        """Whether the way to the server may be at fault, because nothing came from the server itself."""
        return self in {NoAnswer.SILENT, NoAnswer.REFUSED, NoAnswer.LOST}


@dataclass(frozen=True, slots=True, kw_only=True)
class Reachable:
    """A node whose server answered."""

    name: str
    endpoint: Endpoint
    service: ServiceState
    server: Server


@dataclass(frozen=True, slots=True, kw_only=True)
class Unreachable:
    """A node whose server did not answer, and why."""

    name: str
    endpoint: Endpoint
    service: ServiceState
    reason: str
    kind: NoAnswer | None = None  # the kind of failure, if the server was asked
    code: str | None = None  # SQLSTATE, if the server sent one
    had_session: bool = False  # the login worked, and a statement failed
    has_primary_data: bool = False  # the server refuses haop or is blocked, and its data are a primary's

    @property
    def refuses(self) -> bool:
        """Whether the server is running but refuses haop (no free connection, wrong password): it has not failed."""
        return self.kind is NoAnswer.DENIED

    @property
    def lacks_hba_rule(self) -> bool:
        """Whether the server refused the connection for lack of a rule in `pg_hba.conf`.

        This goes by the server's words, since other refusals have the same SQLSTATE. Only hints depend on it.
        """
        return "pg_hba.conf" in self.reason


type NodeStatus = Reachable | Unreachable


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """All nodes as observed at one moment, in the order of `haop.toml`."""

    nodes: tuple[NodeStatus, ...]
    at: datetime

    def node(self, name: str) -> NodeStatus:
        """Return the node of that name; every node of the specification is included."""
        return next(node for node in self.nodes if node.name == name)

    @property
    def reachable(self) -> Iterator[Reachable]:
        """The nodes that answered."""
        return (node for node in self.nodes if isinstance(node, Reachable))

    @property
    def primaries(self) -> tuple[Reachable, ...]:
        """The nodes that accept writes and are not fenced, the most advanced first. More than one is a split brain."""
        nodes = {node.name: node for node in self._of(Role.PRIMARY)}
        return tuple(
            nodes[name] for name in most_advanced_first({name: History.of(node.server) for name, node in nodes.items()})
        )

    @property
    def standbys(self) -> tuple[Reachable, ...]:
        """The nodes in recovery that are not fenced."""
        return self._of(Role.STANDBY)

    @property
    def replaying(self) -> tuple[Reachable, ...]:
        """The standbys whose replay is neither paused nor delayed."""
        return tuple(node for node in self.standbys if not node.server.replay_hold)

    @property
    def fence_broken(self) -> tuple[NodeStatus, ...]:
        """The fenced nodes on whose data a server is running."""
        return tuple(node for node in self.nodes if node.service.intruder)

    def _of(self, role: Role) -> tuple[Reachable, ...]:
        return tuple(node for node in self.reachable if node.server.role is role and not node.service.intruder)

    @property
    def primary(self) -> Reachable | None:
        """The only primary; None if there is none, or more than one."""
        return self.primaries[0] if len(self.primaries) == 1 else None

    @property
    def refusing_primary(self) -> Unreachable | None:
        """A primary that is running but refuses haop, or whose port is blocked; None if a primary answers."""
        if self.primaries:
            return None
        return next((n for n in self.nodes if isinstance(n, Unreachable) and n.has_primary_data), None)

    @property
    def blocked(self) -> tuple[Unreachable, ...]:
        """The nodes that work, but that haop cannot reach."""
        return tuple(node for node in self.nodes if isinstance(node, Unreachable) and node.kind is NoAnswer.BLOCKED)

    def sender(self, name: str) -> Sender | None:
        """Return the primary's row of `pg_stat_replication` for that node; None if it is not connected."""
        if not self.primary:
            return None
        return next((s for s in self.primary.server.senders if s.application_name == name), None)

    def slot(self, name: str) -> Slot | None:
        """Return the replication slot of that name on the primary."""
        if not self.primary:
            return None
        return next((s for s in self.primary.server.slots if s.name == name), None)

    def streams(self, name: str, *, from_elsewhere: bool = False) -> bool:
        """Return whether that standby is streaming from the primary: both ends report it, on the same timeline.

        With `from_elsewhere` the primary is on another machine, and only the standby is asked.
        """
        node, sender = self.node(name), self.sender(name)
        if from_elsewhere:
            return isinstance(node, Reachable) and node.server.receiver == "streaming"
        return (
            isinstance(node, Reachable)
            and self.primary is not None
            and node.server.role is Role.STANDBY
            and node.server.receiver == "streaming"
            and node.server.timeline == self.primary.server.timeline
            and not have_unrelated_timelines(node.server, self.primary.server)
            and sender is not None
            and sender.state == "streaming"
        )

    def lacks_wal(self, name: str) -> bool:
        """Return whether that standby asks for WAL that the primary has removed.

        Patroni recreates slots, which hides it.

        A standby without a received position still replays the WAL that it has, and has not asked yet.
        """
        node, oldest = self.node(name), self.primary.server.oldest_wal if self.primary else None
        if not isinstance(node, Reachable) or node.server.received_lsn is None or oldest is None:
            return False
        sender = self.sender(name)
        return node.server.wal_end < oldest and not (sender and sender.state == "streaming")

    def lower_limits(self, standby: Reachable) -> list[str]:
        """Return the settings that are lower on a standby than on the primary, and so pause its replay for good."""
        needed = dict(self.primary.server.limits) if self.primary else {}
        return [name for name, value in standby.server.limits if value < needed.get(name, 0)]

    def replay_hold(self, name: str) -> str | None:
        """Return why a standby does not connect yet: its replay is paused or delayed.

        None if that is not the reason.

        PostgreSQL starts a WAL receiver only once the standby has replayed all the WAL that it has.
        """
        node = self.node(name)
        if not isinstance(node, Reachable) or node.server.receiver == "streaming" or not node.server.upstream:
            return None
        if node.server.replay_wait_event not in {"RecoveryPause", "RecoveryApplyDelay"}:
            return None
        return f"{node.server.replay_hold}; it connects to the primary once it has replayed the WAL that it has"

    @property
    def held_standbys(self) -> tuple[str, ...]:
        """A sentence for each standby that does not connect yet; see `replay_hold`."""
        reasons = ((node.name, self.replay_hold(node.name)) for node in self.standbys)
        return tuple(f"{name} is not streaming yet: {reason}" for name, reason in reasons if reason)

    def lag_bytes(self, node: Reachable) -> int | None:
        """Return the bytes of WAL that the primary has written and the standby has not replayed."""
        if self.primary is None or node.server.role is Role.PRIMARY:
            return None
        return max(0, self.primary.server.lsn - node.server.lsn)

    def lost_by_primary(self, node: Reachable) -> int:
        """Return the bytes of WAL that the primary sent to a standby and has lost since, on the same timeline."""
        primary = self.primary
        if primary is None or node is primary or node.server.receiver == "streaming":
            return 0
        ahead = node.server.wal_end - primary.server.lsn
        return max(0, ahead) if node.server.timeline == primary.server.timeline else 0

    def lacks(self, at: Lsn, timeline: int) -> bool:
        """Return whether the primary's history does not include that position of that timeline.

        See `history_includes`.
        """
        if self.primary is None:
            return False
        server = self.primary.server
        return not history_includes(at, timeline, server.timeline, server.inserted or server.lsn, server.forks)

    def diverged(self, node: Reachable) -> str | None:
        """Describe how a standby's timeline has diverged from the primary's; None if it has not."""
        if not self.primary or node is self.primary or self.streams(node.name):
            return None
        primary = self.primary.server
        if node.server.timeline > primary.timeline:
            return f"it is on timeline {node.server.timeline}, {self.primary.name} is on timeline {primary.timeline}"
        if have_unrelated_timelines(node.server, primary):
            return f"its timeline {node.server.timeline} is not in the history of {self.primary.name}"
        if lost := self.lost_by_primary(node):
            span = f"{primary.lsn} to {node.server.wal_end}"
            return f"it has {size(lost)} of WAL ({span}) that {self.primary.name} sent and has lost since"
        fork = next((fork for fork in primary.forks if fork.timeline == node.server.timeline), None)
        if fork is None or node.server.wal_end <= fork.at:
            return None
        return (
            f"it has {size(node.server.wal_end - fork.at)} of WAL on timeline {fork.timeline} after {fork.at}, where "
            f"{self.primary.name} left that timeline"
        )


def have_unrelated_timelines(one: Server, other: Server) -> bool:
    """Return whether neither server's timeline is in the history of the other."""
    return History.of(one).is_unrelated(History.of(other))


def history_includes(at: Lsn, timeline: int, current: int, end: Lsn, forks: Iterable[Fork]) -> bool:
    """Return whether the history of a primary includes a position of a timeline, or that cannot be decided.

    On the primary's own timeline only positions are compared: lost WAL is noticed until the primary has written as far
    again.

    Args:
        at: the position.
        timeline: the timeline of that position.
        current: the primary's timeline.
        end: the end of the primary's WAL.
        forks: where its earlier timelines ended.

    >>> forks = [Fork(timeline=1, at=Lsn(10))]
    >>> [history_includes(Lsn(at), 1, 2, Lsn(20), forks) for at in (10, 11)]
    [True, False]
    >>> [history_includes(Lsn(at), timeline, 2, Lsn(20), forks) for at, timeline in ((20, 2), (21, 2), (5, 3))]
    [True, False, False]
    >>> history_includes(Lsn(5), 2, 3, Lsn(20), forks)  # timeline 2 is not in its history
    False
    """
    if timeline >= current:
        return timeline == current and at <= end
    ends = {fork.timeline: fork.at for fork in forks}
    if timeline and ends and timeline not in ends:  # 0: no timeline
        return False
    return at <= ends.get(timeline, at)


def refusal_message(node: Unreachable) -> str:
    """Return the message for a running server that refuses haop's connections."""
    if node.kind is NoAnswer.BLOCKED:
        return blocked_ports_message([node])
    role = " as primary" if node.has_primary_data else ""
    return f"{node.name} is running{role}, but refuses haop's connections: {node.reason}"


def blocked_ports_message(nodes: Sequence[Unreachable]) -> str:
    """Return the message for running servers whose published ports haop cannot reach."""
    names, ports = " and ".join(node.name for node in nodes), ", ".join(str(node.endpoint) for node in nodes)
    verb = plural(len(nodes), "it is", "they are")
    return f"haop cannot see {names}: {verb} running, but not reachable at {ports}"


def refusal_hint(node: Unreachable) -> str:
    """Return the hint for a server that refuses haop's connections; a failover never helps."""
    if node.kind is NoAnswer.BLOCKED and node.service.state is State.UNKNOWN:
        return "start Docker, which serves these ports: sudo systemctl start docker"
    if node.kind is NoAnswer.BLOCKED:
        return (
            "clients in containers are not affected; let this machine's firewall pass loopback and traffic to "
            "Docker's networks: haop explain port-blocked"
        )
    if node.code == FULL:
        return Hint(
            f"close sessions, or raise max_connections in haop.toml; haop restart {node.name} closes all sessions",
            "restart",
        )
    if node.lacks_hba_rule:
        return Hint(
            "admit this machine: haop up; over several hosts, if it stays, add that address to [patroni] allow", "up"
        )
    return Hint(f"see why: haop logs --node {node.name}; if its password is not the one in .env: haop up", "up")


def no_primary_error(status: ClusterStatus, message: str, hint: str) -> HaopError:
    """Return the error of a command that needs one primary: a primary that refuses haop's connections is not absent."""
    if refusing := status.refusing_primary:
        return Degraded(refusal_message(refusing), hint=refusal_hint(refusing))
    return NoPrimary(message, hint=hint)


def replaced_data_error(node: str) -> Refused:
    """Return the refusal for a node whose data directory the owner has replaced.

    Neither the files that an owner has put into a node's volume nor the cluster's data are overruled.
    """
    return Refused(
        f"other files were put into the volume of {node}; they and the data of the other nodes are kept",
        hint=Hint(
            "go on from these files: haop adopt --use-files; or delete them: haop adopt --discard-files", "adopt"
        ),
    )
