"""Servers, clients and a runtime in simulated time. These invariants are checked at each step:

- At most one node accepts writes, and no two timelines have the same number.
- A node is promoted only when every other node with a primary's data is fenced.
- A new primary has every acknowledged write, or haop has reported a loss. With synchronous replication it has all of
  them, unless the operator has accepted the loss.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from haop.guard.decide import Decision
from haop.guard.observations import Answer, ClientAccepted, Inspection, Miss, Observation
from haop.model.lsn import Lsn
from haop.model.server import Fork, Role
from haop.model.service import Exit, State
from haop.model.status import NoAnswer

STEP = 0.125
PRIMARY, STANDBY = "primary", "standby"
COMMAND = "haop restart"  # a command that holds the guard


class Killed(Exception):
    """The guard's process has exited."""


@dataclass(frozen=True, eq=False, repr=False, slots=True)
class Wal:
    """WAL as a linked list of writes and timeline switches. Nodes share their common prefix."""

    before: Wal | None = None
    entry: str = ""
    length: int = 0
    forks: tuple[Fork, ...] = ()

    def then(self, entry: str) -> Wal:
        return Wal(self, entry, self.length + 1, self.forks)

    def fork(self, ended: int) -> Wal:
        return Wal(self, f"end of {ended}", self.length + 1, (*self.forks, Fork(timeline=ended, at=Lsn(self.length))))

    def begins_with(self, other: Wal) -> bool:
        return self.up_to(other.length) is other

    def up_to(self, length: int) -> Wal:
        found = self
        while found.length > length and found.before:
            found = found.before
        return found

    def entries(self) -> Iterator[str]:
        found: Wal | None = self
        while found and found.before:
            yield found.entry
            found = found.before


NO_WAL = Wal()


@dataclass
class Server:
    """One node: its data, its marker, its process."""

    name: str
    data: str | None = None  # the role with which it would start; None: it has no data
    wal: Wal = NO_WAL
    timeline: int = 1
    marker: str = ""
    process: str = "dead"  # dead, starting, rejoining, inconsistent (until it has received), up
    hung: bool = False
    manual_start_at: float | None = None  # since when a server started by hand runs on its fenced data
    cut: bool = False  # its stream from the primary
    blocked: bool = False  # clients and probes do not reach it
    slow_until: float = 0.0  # until then it misses every probe, but still serves
    unreadable: bool = False  # its disk, by salvage
    damaged: int | None = None  # the length from which its WAL cannot be read, though more WAL follows
    promotable: bool = True
    broken: bool = False  # its server does not start
    replaying_until: float = 0.0  # after a start it answers before it has replayed the WAL on its disk
    synchronous: frozenset[str] = frozenset()  # its synchronous_standby_names
    waiting: tuple[Wal, ...] = ()  # commits that no standby has confirmed yet
    follows: str = ""
    next_upstream: str = ""  # the upstream that it will have as a standby, even if another node is primary by then
    slots: frozenset[str] = frozenset()  # of other standbys: left over from a time as primary
    since: float = 0.0  # when the process entered that state
    restarts: bool = True  # whether the runtime's restart policy is on
    due: float | None = None  # when the runtime will restart it
    pause: float = 2 * STEP  # the restart back-off, which doubles until the node is up
    session: bool = False  # the guard's kept connection
    answer_pending: bool = False  # a probe on that connection is unanswered, and is answered as soon as possible
    next_probe: float = 0.0
    next_connect: float = 0.0

    @property
    def serves(self) -> bool:
        return self.process == "up" and not self.hung

    @property
    def writable(self) -> bool:
        return self.serves and self.data == PRIMARY and self.manual_start_at is None

    @property
    def rejoining(self) -> bool:
        return self.process != "dead" and self.marker in {"rejoin", "rewinding", "rebuild"}

    @property
    def needs_rebuild(self) -> bool:
        return self.marker in {"rewinding", "stranded"} and not self.runs

    @property
    def runs(self) -> bool:
        return self.process != "dead"

    @property
    def fenced(self) -> bool:
        return self.marker not in {"", "reinstate"}


NO_SERVER = Server("nobody")


@dataclass
class World:
    """Nodes, clients, a runtime, and at most one guard."""

    nodes: dict[str, Server]
    auto_restart: bool  # the runtime restarts dead nodes
    durability: str  # async, sync or strict
    now: float = 1000.0
    guard: Any = None
    engine: Any = None
    maintenance: str | None = None
    acknowledged: set[str] = field(default_factory=set)
    pending: list[tuple[float, Callable[[], None]]] = field(default_factory=list)
    inbox: deque[tuple[float, Observation]] = field(default_factory=deque)  # observations on their way to the guard
    guard_dies_next: bool = False  # the guard dies at its next step
    events_lost_until: float = 0.0  # until then the runtime's events are lost
    acts: list[tuple[float, Decision]] = field(default_factory=list)
    unreachable_since: dict[str, float] = field(default_factory=dict)  # since when each node has been unreachable
    deaths: list[tuple[float, str]] = field(default_factory=list)
    destroyed: bool = False  # the data of a node were deleted
    unguarded: float = 1000.0  # until when no guard could act at once
    reported: bool = False  # haop has recorded a loss since a node last became the primary
    accepted: bool = False  # the operator has used --accept-loss since then

    # --- Time

    def run(self, seconds: float) -> None:
        """Let time pass, the guard's loop included."""
        end = self.now + seconds
        while self.now < end - 1e-9:
            self.tick()
            if self.guard:
                try:
                    self.guard.turn()
                except Killed:
                    self.guard = None

    def tick(self) -> None:
        """One step of everything but the guard."""
        self.now += STEP
        due = [each for each in self.pending if each[0] <= self.now]
        self.pending = [each for each in self.pending if each[0] > self.now]
        for _, happen in due:
            happen()
        for node in self.nodes.values():
            self._advance_process(node)
        self._write()
        self._stream()
        self._acknowledge()
        self._hold_fences()
        for node in self.nodes.values():
            if self._reached(node):
                self.unreachable_since.pop(node.name, None)
            else:
                self.unreachable_since.setdefault(node.name, self.now)
            if self.guard and self.now >= self.guard.frozen_until:
                self._probe(node)

    def _advance_process(self, node: Server) -> None:
        if node.due is not None and node.due <= self.now:
            node.due = None
            if node.process == "dead":
                self.start(node)
        if node.hung:
            return
        if node.process == "up":
            node.pause = 2 * STEP
        elif node.process == "starting" and self.now - node.since >= 0.5:
            self._node_script(node)
        elif node.process == "rejoining":
            self._become_standby(node)

    def _write(self) -> None:
        """A client writes directly to every node."""
        writable = [node for node in self.nodes.values() if node.writable]
        assert len(writable) <= 1, f"two primaries accept writes: {[node.name for node in writable]}"
        for node in writable:
            node.wal = node.wal.then(f"{node.name}@{self.now:.3f}")
            node.waiting += (node.wal,)

    def _acknowledge(self) -> None:
        """A commit ends when any synchronous standby has received it; at once if there is none."""
        for node in self.nodes.values():
            standbys = [self.nodes[name] for name in node.synchronous]
            if node.writable and (not standbys or any(n.follows == node.name and self.receives(n) for n in standbys)):
                self.acknowledged.update(commit.entry for commit in node.waiting)
                node.waiting = ()

    def becomes_primary(self, node: Server) -> None:
        """Check a node that is about to accept writes. Commits after damaged WAL are left to its recovery."""
        missing = self.acknowledged.difference(node.wal.entries())
        assert not missing or self.reported, f"{len(missing)} acknowledged writes are lost silently on {node.name}"
        may_lose = self.durability == "async" or self.accepted
        assert not missing or may_lose, f"{len(missing)} synchronous writes are lost on {node.name}"
        self.acknowledged -= missing
        self.reported = self.accepted = False

    def promote(self, chosen: Server, timeline: int) -> None:
        for node in self.nodes.values():
            if node is not chosen:
                # haop checks the fences a last time some steps before; the guard kills what starts after that.
                by_hand = node.manual_start_at is not None and self.now - node.manual_start_at > 3 * STEP
                unfenced = node.data == PRIMARY and (not node.fenced or by_hand)
                assert not unfenced, f"{chosen.name} is promoted while {node.name} is not fenced"
                assert node.timeline < timeline, "two timelines of one number"
        self.becomes_primary(chosen)
        chosen.data, chosen.follows, chosen.replaying_until = PRIMARY, "", 0.0
        chosen.wal, chosen.timeline = chosen.wal.fork(chosen.timeline), timeline

    def _hold_fences(self) -> None:
        """A running guard, paused or not, at once kills a server on a fenced node's data."""
        guard = self.guard
        if (
            guard is None
            or self.guard_dies_next
            or guard.acting
            or self.now < guard.frozen_until
            or self.maintenance == COMMAND
        ):
            self.unguarded = self.now
        for node in self.nodes.values():
            if node.manual_start_at is not None:
                long = self.now - max(node.manual_start_at, self.unguarded)
                assert long < 1.5, f"{node.name} is fenced, and its data have been served for {long:.2f} s"
                node.wal = node.wal.then(f"by hand {node.name}@{self.now:.3f}")

    def _stream(self) -> None:
        for node in self.nodes.values():
            if self.receives(node):
                source = self.nodes[node.follows]
                node.wal, node.timeline = source.wal, source.timeline
                node.process = "up"

    def receives(self, node: Server) -> bool:
        """Whether the node streams from its upstream, which may be a standby that has a slot for it."""
        receiving = node.process in {"up", "inconsistent"} and not node.hung and not node.cut
        receiving = receiving and self.now >= node.replaying_until
        if node.data != STANDBY or not receiving or node.follows not in self.nodes:
            return False
        source = self.nodes[node.follows]
        sends = source.serves and (source.data == PRIMARY or node.name in source.slots)
        return source is not node and sends and not source.blocked and source.wal.begins_with(node.wal)

    def streams(self, node: Server) -> bool:
        """Whether the node streams from a running primary."""
        return node.serves and self.receives(node) and self.nodes[node.follows].data == PRIMARY

    def healthy(self) -> bool:
        """Whether there is one primary, and all other nodes follow it."""
        primaries = [node for node in self.nodes.values() if node.writable]
        return len(primaries) == 1 and all(node in primaries or self.streams(node) for node in self.nodes.values())

    def describe(self) -> str:
        """The state of the nodes and the guard's last actions, for a failure message."""
        nodes = "\n".join(
            f"{n.name}: {n.data} timeline {n.timeline}, {n.process} {'hung ' if n.hung else ''}marker '{n.marker}' "
            f"follows '{n.follows}' wal {n.wal.length} streams {self.streams(n)}"
            for n in self.nodes.values()
        )
        acts = "\n".join(f"{at:.2f} {decision}" for at, decision in self.acts[-25:])
        return f"at {self.now:.2f}\n{nodes}\n{acts}\n{self.guard.view if self.guard else ''}"

    # --- Processes

    def start(self, node: Server) -> None:
        """Start the node script, as runtime.start, Docker's restart policy or an operator does."""
        if not node.runs:
            node.process, node.since, node.hung = "starting", self.now, False

    def die(self, node: Server, *, policy: bool = True, intentional: bool = False) -> None:
        """The node's process exits; the guard is notified, and the restart policy may start it again."""
        if not node.runs:
            return
        if not intentional:
            self.deaths.append((self.now, node.name))
        node.process, node.hung, node.manual_start_at, node.waiting = "dead", False, None, ()
        if self.now >= self.events_lost_until:
            noticed = max(self.now, self.guard.frozen_until if self.guard else 0.0)
            self.inbox.append((noticed + STEP, Exit(node.name, noticed, "it ended")))
        node.due = self.now + node.pause if policy and self.auto_restart and node.restarts else None
        node.pause = min(2 * node.pause, 60.0)

    def _node_script(self, node: Server) -> None:
        primaries = [peer for peer in self.nodes.values() if peer is not node and peer.writable]
        highest = max((peer.timeline for peer in self.nodes.values() if peer is not node and peer.serves), default=0)
        primary = primaries[0] if primaries else None
        if node.broken or node.marker in {"fenced", "rewinding", "stranded"}:
            self.die(node)
        elif node.marker in {"rejoin", "rebuild"} or node.data is None:
            node.process, node.since = "rejoining", self.now
        elif node.data == STANDBY:
            if primary and not primary.wal.begins_with(node.wal):
                self.die(node)  # refuses to start: its timeline has diverged
                return
            node.process, node.follows = "up", primary.name if primary else node.follows
            node.marker, node.replaying_until = "" if primary else node.marker, self.now + 2 * STEP
        elif primary and primary.timeline > node.timeline:
            node.marker, node.process, node.since = "rejoin", "rejoining", self.now
        elif primary or highest > node.timeline:
            self.die(node)
        else:
            self.becomes_primary(node)
            node.marker, node.process = "", "up"
            self._recover(node)

    def _recover(self, node: Server) -> None:
        """Recovery mistakes damage for the end of WAL. The loss is reported; a standby with more cannot follow."""
        if node.damaged is not None:
            before = node.wal.up_to(node.damaged)
            self.acknowledged -= {*node.wal.entries()} - {*before.entries()}
            node.wal, node.damaged = before, None

    def _become_standby(self, node: Server) -> None:
        primary = next((peer for peer in self.nodes.values() if peer is not node and peer.writable), None)
        if primary is None:
            if node.marker == "rewinding" or self.now - node.since > 15.0:
                node.marker = ("stranded" if node.data else "") if node.marker == "rebuild" else node.marker
                self.die(node)
        elif self.now - node.since >= 1.0:
            # If another node was promoted meanwhile, the rewind's source is not the upstream.
            node.data, node.marker, node.process = STANDBY, "", "inconsistent"
            node.wal, node.timeline, node.follows = primary.wal, primary.timeline, node.next_upstream or primary.name
            node.next_upstream, node.damaged = "", None
        elif self.now - node.since >= 0.5 and node.marker == "rejoin" and node.data == PRIMARY:
            node.marker = "rewinding" if node.damaged is None else "stranded"
            if node.marker == "stranded":
                self.die(node)

    # --- The guard's probes

    def _probe(self, node: Server) -> None:
        if self.now >= node.next_probe or (node.answer_pending and self._reached(node)):
            seen = self._probe_result(node)
            node.answer_pending = node.session and isinstance(seen, Miss) and seen.kind is NoAnswer.SILENT
            node.next_probe = self.now + (0.5 if isinstance(seen, Answer) or seen.kind is NoAnswer.SILENT else 0.125)
            self.inbox.append((self.now, seen))
        if node.data == PRIMARY and self.now >= node.next_connect:
            accepted = self._reached(node)
            node.next_connect = self.now + (5.0 if accepted else 1.5)
            miss = Miss(node.name, self.now, NoAnswer.SILENT if node.runs else NoAnswer.REFUSED, "no", new_client=True)
            self.inbox.append((self.now, ClientAccepted(node.name, self.now) if accepted else miss))

    def _reached(self, node: Server) -> bool:
        return node.serves and not node.blocked and self.now >= node.slow_until

    def _probe_result(self, node: Server) -> Answer | Miss:
        had, node.session = node.session, node.runs and (node.session or node.serves)
        if self._reached(node):
            role = Role.PRIMARY if node.data == PRIMARY else Role.STANDBY
            receivers = frozenset(n.name for n in self.nodes.values() if n.follows == node.name and self.receives(n))
            # A WAL receiver that is refused repeatedly looks like one that streams.
            receiving = node.data == STANDBY and node.follows in self.nodes and self.nodes[node.follows].serves
            return Answer(node.name, self.now, role, node.timeline, receiving=receiving, receivers=receivers)
        if not node.runs:
            return Miss(node.name, self.now, NoAnswer.LOST if had else NoAnswer.REFUSED, "gone")
        starting = node.process in {"starting", "inconsistent"} and not node.hung and not node.blocked
        return Miss(node.name, self.now, NoAnswer.STARTING if starting else NoAnswer.SILENT, "late")

    def inspect(self, name: str) -> Inspection:
        """The runtime's state of the node, as the guard's inspection returns it."""
        node = self.nodes[name]
        follows = node.follows if node.process == "inconsistent" else None
        waits_for_lost_wal = follows is not None and self.waits_for_lost_wal(node)
        intruder = "somebody" if node.manual_start_at is not None else None
        return Inspection(
            name,
            self.now,
            self.state(node),
            node.fenced,
            node.data == PRIMARY,
            node.rejoining,
            intruder=intruder,
            follows=follows,
            waits_for_lost_wal=waits_for_lost_wal,
            has_standby_data=node.data == STANDBY and not node.needs_rebuild,
        )

    def state(self, node: Server) -> State:
        """A container outlives the data in its volume."""
        return State.RUNNING if node.runs else State.STOPPED if node.data or self.auto_restart else State.ABSENT

    def waits_for_lost_wal(self, node: Server) -> bool:
        """Whether it waits, to become consistent, for WAL that the primary has lost."""
        primary = self.nodes.get(node.follows, NO_SERVER)
        return node.process == "inconsistent" and primary.writable and not primary.wal.begins_with(node.wal)
