"""The guard's observations of each node, and the view of the cluster that is built from them. Pure."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from haop.core.engines.base import SETTLED_SECONDS
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.model.service import Exit, State
from haop.model.status import NoAnswer
from haop.system.clock import scaled

STALL_SECONDS = 0.55  # a guard that woke up this late was itself suspended: its missed probes prove nothing
CRASH_LOOP_SECONDS = 60.0
_OUTLIVES_SECONDS = 0.5  # a session may outlive its postmaster by a moment, and still answer
_LATE_SECONDS = 1.0  # an exit reported this soon after the guard resumed watching may be an old one
_FRESH_SECONDS = 1.5  # the maximum time between a primary's and a standby's report of the same stream
_NO_FAILURE = {NoAnswer.DENIED, NoAnswer.PAUSED, NoAnswer.STARVED, NoAnswer.BLOCKED}
_CRASHED = {NoAnswer.LOST, NoAnswer.STARTING}
# A node that outlives its promotion by this long was repaired. Nodes that die of it would take turns without a backoff.
_SERVED_SECONDS = 1.0
_MAX_ENTRIES = 16


@dataclass(frozen=True, slots=True)
class Answer:
    """A server answered a probe on a persistent connection."""

    node: str
    at: float
    role: Role
    timeline: int
    receiving: bool = False  # standby: its WAL receiver is connected, to any node
    receivers: frozenset[str] = frozenset()  # primary: the standbys that receive from it
    flushed: Lsn | None = None  # primary: its flush position


@dataclass(frozen=True, slots=True)
class ClientAccepted:
    """A server accepted a new connection, and answered on it."""

    node: str
    at: float


@dataclass(frozen=True, slots=True)
class Miss:
    """A probe without an answer: on the persistent connection, or on a new one (`new_client`)."""

    node: str
    at: float
    kind: NoAnswer
    why: str
    new_client: bool = False


@dataclass(frozen=True, slots=True)
class SecondRouteFailed:
    """A server gave no new session to a container either, which had asked at that time."""

    node: str
    at: float


@dataclass(frozen=True, slots=True)
class Inspection:
    """The state of a node according to the runtime, without a query to its server."""

    node: str
    at: float
    state: State
    fenced: bool
    has_primary_data: bool  # its data would start as a primary
    rejoining: bool = False  # it is running, and is becoming a standby
    exit_reason: str | None = None  # if it is not running and the runtime knows why
    intruder: str | None = None  # the process or container that serves its data although it is fenced
    follows: str | None = None  # its upstream, if it runs as a standby and refuses connections
    waits_for_lost_wal: bool = False  # its upstream is the primary, which seems to have lost the WAL that it needs
    has_standby_data: bool = False  # its data would start as a standby


@dataclass(frozen=True, slots=True)
class Tick:
    """One iteration of the loop, which woke up `late` seconds late; negative if an observation woke it early."""

    at: float
    late: float


@dataclass(frozen=True, slots=True)
class RepairStarted:
    """The guard has started to repair a node."""

    node: str
    at: float


@dataclass(frozen=True, slots=True)
class FailedOver:
    """A failover has ended: `promoted` is the new primary, or None if it failed."""

    at: float
    promoted: str | None
    candidate_verified: bool = False  # as in the decision


@dataclass(frozen=True, slots=True)
class CleanupStarted:
    """The guard has started to clean up after a promotion."""

    at: float


@dataclass(frozen=True, slots=True)
class CleanupDone:
    """The cleanup after a promotion is complete on this primary."""

    node: str
    timeline: int


type Observation = (
    Answer
    | ClientAccepted
    | Miss
    | SecondRouteFailed
    | Inspection
    | Exit
    | Tick
    | RepairStarted
    | FailedOver
    | CleanupStarted
    | CleanupDone
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """The observed state of one node."""

    name: str
    role: Role | None = None  # in its last answer; None if unknown or outdated
    timeline: int = 0
    answered: float = -math.inf
    returned: float = -math.inf  # its first answer after it had exited, or the end of a command's claim
    promoted: float = -math.inf  # by this guard
    alive_at: float = -math.inf  # it answered, or refused with an error that only a live server sends
    received: float = -math.inf  # standby: its WAL receiver was connected
    receivers: frozenset[str] = frozenset()  # primary: in its last answer
    streamed: float = -math.inf  # it received from a primary: both reported it
    source: str | None = None  # that primary
    lost_wal_since: float | None = None  # when it began to wait for WAL that the primary has lost
    misses: tuple[Miss, ...] = ()  # since its last answer
    refusals: tuple[Miss, ...] = ()  # failed new connections since the last that succeeded
    blocked: float = -math.inf  # it answered only by the second route
    second_route_failed: float = -math.inf
    exit: Exit | None = None  # since its last answer
    inspection: Inspection | None = None
    crashes: tuple[float, ...] = ()  # as primary
    attempts: tuple[float, ...] = ()  # repair attempts
    is_claimed: bool = False  # a command is changing it

    @property
    def fenced(self) -> bool:
        """Whether no node may follow it, whatever it answers."""
        return bool(self.inspection and self.inspection.fenced and not self.inspection.rejoining)

    @property
    def down(self) -> bool:
        """Whether the runtime reports that none of its processes is running."""
        if self.exit:
            return (
                self.inspection is None
                or self.inspection.at < self.exit.at
                or self.inspection.state in {State.STOPPED, State.ABSENT}
            )
        return bool(
            self.inspection
            and self.inspection.at > self.answered
            and self.inspection.state in {State.STOPPED, State.ABSENT}
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The cluster as the guard sees it."""

    nodes: Mapping[str, Node]
    began: float
    has_second_route: bool = False  # the application need not use the ports that the guard probes
    failures: tuple[float, ...] = ()  # failed failovers since the last successful one
    candidate_verified: bool = False  # in the last failed failover; False if another guard began it
    cleaned_up: tuple[str, int] | None = None
    cleanup_attempts: tuple[float, ...] = ()  # since the last cleanup that succeeded
    busy: str | None = None  # why the guard may not act: a running command, a pause
    watched_since: float = field(default=-math.inf)  # silence before that is no evidence

    @classmethod
    def of(cls, names: Iterable[str], now: float, *, has_second_route: bool = False) -> View:
        """Return a view without observations."""
        nodes = {name: Node(name=name) for name in names}
        return cls(nodes=nodes, began=now, watched_since=now, has_second_route=has_second_route)

    def is_calm(self, now: float) -> bool:
        """Return whether the guard watches one primary, all other nodes stream, and no node shows a sign of failure."""
        nodes = self.nodes.values()
        if self.busy or any(each.misses or each.refusals or each.exit or each.fenced for each in nodes):
            return False
        sources = [each for each in nodes if each.role is not Role.STANDBY or now - each.streamed > _FRESH_SECONDS]
        return [each.role for each in sources] == [Role.PRIMARY]

    def with_pause(self, busy: str | None, now: float) -> View:
        """Return the same view with `busy` set. When a pause ends, the evidence gathered during it is discarded."""
        if busy == self.busy:
            return self
        return replace(self if busy else _reset_evidence(self, now), busy=busy)

    def with_claims(self, claimed: frozenset[str], now: float) -> View:
        """Return the same view, in which commands are changing these nodes.

        When a claim ends, the node is inspected again.
        """
        if claimed == {name for name, node in self.nodes.items() if node.is_claimed}:
            return self
        nodes = dict(self.nodes)
        for name, node in self.nodes.items():
            if name in claimed:
                nodes[name] = replace(node, is_claimed=True)
            elif node.is_claimed:
                nodes[name] = replace(node, is_claimed=False, inspection=None, returned=now)
        return replace(self, nodes=nodes)

    def after_drill(self) -> View:
        """Return the same view without the crashes and attempts that a drill caused: they are not a crash loop."""
        nodes = {name: replace(node, crashes=(), attempts=()) for name, node in self.nodes.items()}
        return replace(self, nodes=nodes, failures=())


@dataclass(frozen=True, slots=True)
class WalPosition:
    """How far a primary had flushed its WAL at its last answer."""

    node: str
    system: str  # PostgreSQL's system identifier; "": unknown
    timeline: int
    lsn: Lsn  # flushed

    @classmethod
    def parse(cls, document: Any) -> Self | None:
        """Return the position in `document`; None if it holds none.

        >>> WalPosition.parse(WalPosition("db1", "7", 2, Lsn(16)).document)
        WalPosition(node='db1', system='7', timeline=2, lsn=Lsn(position=16))
        >>> WalPosition.parse({"node": "db1"}), WalPosition.parse(None)
        (None, None)
        """
        try:
            return cls(
                str(document["node"]), str(document["system"]), int(document["timeline"]), Lsn.parse(document["lsn"])
            )
        except TypeError, KeyError, ValueError:
            return None

    @property
    def document(self) -> Mapping[str, Any]:
        return {"node": self.node, "system": self.system, "timeline": self.timeline, "lsn": str(self.lsn)}

    def lost_since(self, before: WalPosition | None) -> str | None:
        """Return a description of the WAL that the primary has lost, or None. A promotion starts another timeline.

        >>> before = WalPosition("db1", "7", 2, Lsn(48))
        >>> WalPosition("db1", "7", 2, Lsn(16)).lost_since(before)
        'flushed up to 0/30 on timeline 2, recovered only up to 0/10: 32 bytes of WAL and their commits are lost'
        >>> WalPosition("db1", "7", 2, Lsn(48)).lost_since(before)
        >>> WalPosition("db1", "7", 3, Lsn(16)).lost_since(before)
        """
        if (
            before is None
            or not self.system
            or (self.node, self.system, self.timeline) != (before.node, before.system, before.timeline)
        ):
            return None
        if self.lsn >= before.lsn:
            return None
        return (
            f"flushed up to {before.lsn} on timeline {self.timeline}, recovered only up to {self.lsn}: "
            f"{before.lsn - self.lsn} bytes of WAL and their commits are lost"
        )


def apply(view: View, observation: Observation) -> View:
    """Return the view after one more observation. An observation older than what is known changes nothing."""
    match observation:
        case Tick(at, late):
            return _reset_evidence(view, at) if late > STALL_SECONDS else view
        case FailedOver():
            return _apply_failover(view, observation)
        case CleanupStarted() | CleanupDone():
            return _apply_cleanup(view, observation)
        case Exit(name, _, _):
            pass
        case _:
            name = observation.node
    if name not in view.nodes:
        return view
    node = view.nodes[name]
    if isinstance(observation, Exit) and view.cleaned_up and view.cleaned_up[0] == name:
        view = replace(view, cleaned_up=None)  # it may recover without some of its WAL
    if (
        isinstance(observation, Exit) and observation.at < view.watched_since + _LATE_SECONDS
    ):  # it may have restarted since then
        return replace(view, nodes={**view.nodes, name: replace(node, inspection=None)})
    nodes = {**view.nodes, name: _apply_to_node(node, observation)}
    return replace(view, nodes=_mark_streaming(nodes, observation.at) if isinstance(observation, Answer) else nodes)


def _mark_streaming(nodes: Mapping[str, Node], at: float) -> Mapping[str, Node]:
    """Mark each standby as streaming that reports so itself, and to which the primary reports that it sends.

    A connected WAL receiver alone proves little: its upstream may be another standby, or refuse it again and again.
    """
    marked = dict(nodes)
    for primary in nodes.values():
        if primary.role is not Role.PRIMARY or at - primary.answered > _FRESH_SECONDS:
            continue
        for name in primary.receivers & nodes.keys():
            if at - nodes[name].received <= _FRESH_SECONDS and nodes[name].role is Role.STANDBY:
                marked[name] = replace(nodes[name], streamed=at, source=primary.name)
    return marked


def _apply_cleanup(view: View, observation: CleanupStarted | CleanupDone) -> View:
    if isinstance(observation, CleanupStarted):
        return replace(view, cleanup_attempts=(*view.cleanup_attempts, observation.at)[-_MAX_ENTRIES:])
    return replace(view, cleaned_up=(observation.node, observation.timeline), cleanup_attempts=())


def _reset_evidence(view: View, now: float) -> View:
    """Forget missed probes, exits and crashes: only what is observed from now on counts."""
    nodes = {
        n: replace(it, misses=(), refusals=(), exit=None, inspection=None, crashes=()) for n, it in view.nodes.items()
    }
    return replace(view, nodes=nodes, watched_since=now)


def _apply_failover(view: View, observation: FailedOver) -> View:
    if not observation.promoted:  # clean up the partial failover, even if the primary stays the same
        failures = (*view.failures, observation.at)[-_MAX_ENTRIES:]
        return replace(view, failures=failures, candidate_verified=observation.candidate_verified, cleaned_up=None)
    # Until the new primary answers, its answers from before the promotion no longer count.
    node, newest = view.nodes[observation.promoted], max(node.timeline for node in view.nodes.values())
    primary = replace(
        node,
        role=Role.PRIMARY,
        timeline=newest,
        answered=observation.at,
        promoted=observation.at,
        alive_at=observation.at,
        misses=(),
        refusals=(),
        exit=None,
    )
    known = {**view.nodes, observation.promoted: primary}
    nodes = {name: replace(each, crashes=()) for name, each in known.items()}
    return replace(view, failures=(), candidate_verified=False, nodes=nodes)


def _apply_to_node(
    node: Node, observation: Answer | ClientAccepted | Miss | SecondRouteFailed | Inspection | Exit | RepairStarted
) -> Node:
    match observation:
        case Answer():
            return _apply_answer(node, observation)
        case ClientAccepted():
            return replace(node, refusals=())
        case Miss() | SecondRouteFailed():
            return _apply_miss(node, observation)
        case Inspection():
            since = observation.at if node.lost_wal_since is None else node.lost_wal_since
            inspected = replace(
                node, inspection=observation, lost_wal_since=since if observation.waits_for_lost_wal else None
            )
            outdated = observation.fenced and observation.at > node.answered
            return replace(inspected, role=None, crashes=()) if outdated else inspected
        case Exit():
            old = observation.at + _OUTLIVES_SECONDS < node.answered
            return node if old else replace(node, exit=observation, crashes=_with_crash(node, observation.at))
        case RepairStarted():
            return replace(node, attempts=(*node.attempts, observation.at)[-_MAX_ENTRIES:])


def _apply_miss(node: Node, miss: Miss | SecondRouteFailed) -> Node:
    if isinstance(miss, SecondRouteFailed):
        return replace(node, second_route_failed=miss.at)
    if miss.kind is NoAnswer.BLOCKED:  # then the lost connection was no crash
        node = replace(node, blocked=miss.at, crashes=tuple(at for at in node.crashes if at < node.answered))
    if miss.kind in _NO_FAILURE:
        return replace(node, misses=(), refusals=(), alive_at=max(node.alive_at, miss.at))
    if miss.new_client:
        return replace(node, refusals=(*node.refusals, miss)[-_MAX_ENTRIES:])
    if miss.at < node.answered:
        return node
    # A crash restart may be over before a probe sees it: then the lost connection is the only sign.
    again = any(before.kind in _CRASHED for before in node.misses)
    crashed = miss.kind in _CRASHED and not again and not node.exit
    crashes = _with_crash(node, miss.at) if crashed else node.crashes
    return replace(node, misses=(*node.misses, miss)[-_MAX_ENTRIES:], crashes=crashes)


def _apply_answer(node: Node, answer: Answer) -> Node:
    if answer.at < node.answered or (node.exit and answer.at < node.exit.at + _OUTLIVES_SECONDS):
        return node
    received = answer.at if answer.receiving else node.received
    healthy_at = answer.at if answer.role is Role.PRIMARY else node.streamed
    # A server that answers again after a silence may accept clients again: earlier refusals no longer count.
    refused = () if node.exit or node.misses else node.refusals
    settled = node.attempts and (
        healthy_at - node.attempts[-1] > scaled(SETTLED_SECONDS)
        or node.attempts[-1] < node.promoted < healthy_at - _SERVED_SECONDS
    )
    return replace(
        node,
        role=answer.role,
        timeline=answer.timeline,
        answered=answer.at,
        returned=answer.at if node.exit else node.returned,
        alive_at=max(node.alive_at, answer.at),
        received=received,
        receivers=answer.receivers,
        misses=(),
        refusals=refused,
        exit=None,
        attempts=() if settled else node.attempts,
    )


def _with_crash(node: Node, at: float) -> tuple[float, ...]:
    """Return the crashes of a primary. An exit and a server that is starting up, within one second, are one crash."""
    if node.role is not Role.PRIMARY:
        return node.crashes
    kept = tuple(crash for crash in node.crashes if at - crash <= CRASH_LOOP_SECONDS)
    return kept if kept and at - kept[-1] < 1.0 else (*kept, at)
