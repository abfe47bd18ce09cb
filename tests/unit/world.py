"""A cluster and its guard in simulated time, for the search in test_guard_simulation.py.

The guard's probes, loop and actions imitate haop/guard and the engine, step by step; `apply` and `decide` are the real
functions. Time passes between any two steps, and the guard may die there.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from haop.guard.decide import CleanUp, Decision, FailOver, KillIntruder, Reinstate, Repair, decide, primary_of
from haop.guard.observations import (
    Answer,
    CleanupDone,
    CleanupStarted,
    ClientAccepted,
    FailedOver,
    Inspection,
    Miss,
    Observation,
    RepairStarted,
    Tick,
    View,
    apply,
)
from haop.model.server import Role
from haop.model.service import Exit, State
from haop.model.status import NoAnswer

STEP = 0.125
PRIMARY, STANDBY = "primary", "standby"
COMMAND = "haop restart"  # a command that holds the guard
SALVAGE_SECONDS = 0.3


class Killed(Exception):
    """The guard's process has exited."""


class Failed(Exception):
    """Stands for HaopError: an action has failed, and the guard continues."""


@dataclass(frozen=True, eq=False, repr=False, slots=True)
class Wal:
    """WAL as a linked list of writes and timeline switches. Nodes share their common prefix."""

    before: "Wal | None" = None
    entry: str = ""
    length: int = 0

    def then(self, entry: str) -> "Wal":
        return Wal(self, entry, self.length + 1)

    def begins_with(self, other: "Wal") -> bool:
        return self.up_to(other.length) is other

    def up_to(self, length: int) -> "Wal":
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
    now: float = 1000.0
    guard: "Guard | None" = None
    maintenance: str | None = None
    acknowledged: set[str] = field(default_factory=set)
    pending: list[tuple[float, Callable[[], None]]] = field(default_factory=list)
    inbox: deque[tuple[float, Observation]] = field(default_factory=deque)  # observations on their way to the guard
    record: tuple[str, str] | None = None  # of an unfinished failover: the old primary, and the candidate
    guard_dies_next: bool = False  # the guard dies at its next step
    events_lost_until: float = 0.0  # until then the runtime's events are lost
    acts: list[tuple[float, Decision]] = field(default_factory=list)
    unreachable_since: dict[str, float] = field(default_factory=dict)  # since when each node has been unreachable
    deaths: list[tuple[float, str]] = field(default_factory=list)
    destroyed: bool = False  # a primary's data were deleted
    last: str = ""  # the recorded last primary
    unguarded: float = 1000.0  # until when no guard could act at once
    highest: int = 1  # the highest recorded timeline

    @classmethod
    def of(cls, count: int, *, auto_restart: bool) -> "World":
        """A healthy cluster, and a guard that has seen it."""
        nodes = {f"db{i}": Server(f"db{i}", STANDBY, process="up", follows="db1") for i in range(1, count + 1)}
        nodes["db1"].data, nodes["db1"].follows = PRIMARY, ""
        world = cls(nodes, auto_restart)
        world.guard = Guard(world)
        world.run(3.0)
        return world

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
            write = f"{node.name}@{self.now:.3f}"
            node.wal = node.wal.then(write)
            self.acknowledged.add(write)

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

    def may_have_been_destroyed(self) -> bool:
        """Whether the failover's candidate has lost its data, so that it is unknown whether it was promoted."""
        return self.record is not None and self.record[1] != "" and self.nodes[self.record[1]].data is None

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
        node.process, node.hung, node.manual_start_at = "dead", False, None
        if self.now >= self.events_lost_until:
            noticed = max(self.now, self.guard.frozen_until if self.guard else 0.0)
            self.inbox.append((noticed + STEP, Exit(node.name, noticed, "it ended")))
        node.due = self.now + node.pause if policy and self.auto_restart and node.restarts else None
        node.pause = min(2 * node.pause, 60.0)

    def _node_script(self, node: Server) -> None:
        primaries = [peer for peer in self.nodes.values() if peer is not node and peer.writable]
        highest = max((peer.timeline for peer in self.nodes.values() if peer is not node and peer.serves), default=0)
        primary = primaries[0] if primaries else None
        if node.marker in {"fenced", "rewinding", "stranded"}:
            self.die(node)
        elif node.marker in {"rejoin", "rebuild"} or node.data is None:
            node.process, node.since = "rejoining", self.now
        elif node.data == STANDBY:
            if primary and not primary.wal.begins_with(node.wal):
                self.die(node)  # refuses to start: its timeline has diverged
                return
            node.process, node.follows = "up", primary.name if primary else node.follows
            node.marker = "" if primary else node.marker
        elif primary and primary.timeline > node.timeline:
            node.marker, node.process, node.since = "rejoin", "rejoining", self.now
        elif primary or highest > node.timeline:
            self.die(node)
        else:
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
        state = State.RUNNING if node.runs else State.STOPPED if node.data else State.ABSENT
        follows = node.follows if node.process == "inconsistent" else None
        waits_for_lost_wal = follows is not None and self.waits_for_lost_wal(node)
        intruder = "somebody" if node.manual_start_at is not None else None
        return Inspection(
            name,
            self.now,
            state,
            node.fenced,
            node.data == PRIMARY,
            node.rejoining,
            intruder=intruder,
            follows=follows,
            waits_for_lost_wal=waits_for_lost_wal,
        )

    def waits_for_lost_wal(self, node: Server) -> bool:
        """Whether it waits, to become consistent, for WAL that the primary has lost."""
        primary = self.nodes.get(node.follows, NO_SERVER)
        return node.process == "inconsistent" and primary.writable and not primary.wal.begins_with(node.wal)


class Guard:
    """The loop of haop/guard/loop.py, with actions on the simulated cluster."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.view = View.of(world.nodes, world.now)
        self.frozen_until = 0.0
        self.acting = False
        self.next_turn = world.now
        world.inbox.clear()
        world.guard_dies_next = False

    def turn(self) -> None:
        """One round of its loop."""
        if self.world.guard_dies_next:
            raise Killed
        if self.world.now < self.frozen_until or (not self.has_new_observation() and self.world.now < self.next_turn):
            return
        self.observe_and_act()
        self.next_turn = self.world.now + 0.5

    def has_new_observation(self) -> bool:
        """Whether a new observation has arrived, which wakes the guard."""
        return any(at <= self.world.now and self._is_new(seen) for at, seen in self.world.inbox)

    def _is_new(self, seen: Observation) -> bool:
        if not isinstance(seen, Answer):
            return not isinstance(seen, ClientAccepted)
        node = self.view.nodes[seen.node]
        return (seen.role, seen.timeline, seen.receivers) != (node.role, node.timeline, node.receivers)

    def observe_and_act(self) -> None:
        """Apply the new observations, decide, and act."""
        world = self.world
        arrived = [seen for at, seen in world.inbox if at <= world.now]
        world.inbox = deque((at, seen) for at, seen in world.inbox if at > world.now)
        for seen in arrived:
            self.apply(seen)
        self.apply(Tick(world.now, world.now - self.next_turn))
        self.view = self.view.with_pause(world.maintenance, world.now)
        if self.view.busy == COMMAND:
            return
        decision = decide(self.view, world.now)
        if not isinstance(decision, FailOver):
            self.inspect_nodes()
            decision = decide(self.view, world.now)
        if decision:
            self.carry_out(decision)

    def apply(self, seen: Observation) -> None:
        """Add an observation to the view."""
        self.view = apply(self.view, seen)

    def inspect_nodes(self, *, everywhere: bool = False) -> None:
        """Like the real guard: inspect unreachable nodes often, and healthy ones seldom."""
        now = self.world.now
        for node in self.view.nodes.values():
            stale = node.inspection is None or (node.exit is not None and node.inspection.at < node.exit.at)
            healthy = (
                now - node.answered < 1.0 and node.inspection is not None and node.inspection.state is State.RUNNING
            )
            old = node.inspection is not None and now - node.inspection.at > (30.0 if healthy else 1.0)
            if node.inspection and node.fenced:
                old = node.answered > node.inspection.at or now - node.inspection.at > 0.4
            if everywhere or stale or old:
                self.apply(self.world.inspect(node.name))

    def carry_out(self, decision: Decision) -> None:
        """Execute a decision step by step; a failure does not stop the guard."""
        world = self.world
        world.acts.append((world.now, decision))
        assert not world.maintenance or isinstance(decision, KillIntruder), f"{decision} in maintenance"
        self.acting = True
        try:
            match decision:
                case KillIntruder(name, _):
                    self._end_intruder(world.nodes[name])
                case FailOver():
                    self._fail_over(decision)
                case Repair(name, _):
                    self.apply(RepairStarted(name, world.now))
                    self._bring_back(world.nodes[name])
                case CleanUp(primary, timeline):
                    self.apply(CleanupStarted(world.now))
                    self._tidy()
                    self.apply(CleanupDone(primary, timeline))
                case Reinstate():
                    self.apply(FailedOver(world.now, None))
                    self._reinstate()
        except Failed:
            pass
        self.acting = False
        self.inspect_nodes(everywhere=True)

    def step(self) -> None:
        """Between two steps time passes, and the guard may die."""
        self.world.tick()
        if self.world.guard_dies_next:
            raise Killed

    # --- Actions

    def _answering(self, but: frozenset[str] = frozenset()) -> list[Server]:
        found = [n for n in self.world.nodes.values() if n.name not in but and n.serves and not n.blocked]
        found = [node for node in found if node.manual_start_at is None]
        self.step()
        return [node for node in found if node.serves]

    def _candidate(self, answering: list[Server]) -> Server:
        if any(node.data == PRIMARY for node in answering) or not answering:
            raise Failed
        return max(answering, key=lambda node: (node.timeline, node.wal.length))

    def _fail_over(self, decision: FailOver) -> None:
        # If the candidate is not verified, the old primary is probed once more.
        if (
            decision.candidate_verified
            or decision.old is None
            or not self.world._reached(self.world.nodes[decision.old])
        ):
            _require_evidence(self.world, decision)
        try:
            promoted = self._promoted(decision)
        except Failed:
            self.apply(FailedOver(self.world.now, None, decision.candidate_verified))
            raise
        self.apply(FailedOver(self.world.now, promoted))

    def _promoted(self, decision: FailOver) -> str:
        world = self.world
        world.record = world.record or (decision.old or "nobody", "")
        gone = decision.old if decision.candidate_verified else None
        silent = frozenset(n.name for n in self.view.nodes.values() if n.down or n.name == gone)
        answering = self._answering(silent)
        chosen = self._candidate(answering)
        for node in world.nodes.values():
            if node.manual_start_at is not None or (node not in answering and not node.fenced and node.data == PRIMARY):
                self._fence(node)
        answering = self._answering(silent)
        chosen = self._candidate(answering)
        complete = self._salvage(chosen)
        if not complete and not decision.candidate_verified:
            raise Failed
        self.step()
        world.record = (world.record[0], chosen.name)
        self.step()
        self._require_fences(chosen)
        if not chosen.serves or not chosen.promotable:
            raise Failed
        self._promote(chosen, complete=complete)
        self.step()
        world.last = chosen.name
        for node in answering:
            if node is not chosen and node.serves and node.data == STANDBY:
                node.follows = chosen.name
                self.step()
        world.record = None
        return chosen.name

    def _require_fences(self, chosen: Server) -> None:
        broken = [node for node in self.world.nodes.values() if node.manual_start_at is not None and node is not chosen]
        for node in broken:
            self.world.die(node, policy=False)
        if broken:
            raise Failed

    def _fence(self, node: Server) -> None:
        node.restarts, node.due = False, None
        self.step()
        self.world.die(node, policy=False)
        self.step()
        if node.runs:  # an operator was quicker
            self.world.die(node, policy=False)
        node.marker = node.marker if node.marker in {"rewinding", "stranded"} else "fenced"
        self.step()

    def _salvage(self, chosen: Server) -> bool:
        """Replay the WAL that only the dead primary has; returns whether the candidate is then complete."""
        dead = [
            n for n in self.world.nodes.values() if n.fenced and n.data == PRIMARY and n.timeline >= chosen.timeline
        ]
        self.step()
        if not dead or self._last_primary_lost_data(max(dead, key=lambda node: node.timeline), chosen):
            return False
        source = max(dead, key=lambda node: node.timeline)
        self.step()  # its disk may fail during this step
        if source.unreadable or source.marker == "rewinding" or not source.wal.begins_with(chosen.wal):
            return False
        if chosen.wal is source.wal or source.damaged is None:
            chosen.wal, chosen.timeline = source.wal, source.timeline
            return True
        before = source.wal.up_to(source.damaged)
        chosen.wal = before if before.begins_with(chosen.wal) else chosen.wal
        return False

    def _last_primary_lost_data(self, *but: Server) -> bool:
        """Whether another node was, or may have been, the last primary, and has lost its data."""
        names = {self.world.last, self.world.record[1] if self.world.record else ""} - {node.name for node in but}
        return any(node.data is None for node in self.world.nodes.values() if node.name in names)

    def _promote(self, chosen: Server, *, complete: bool) -> None:
        world = self.world
        for node in world.nodes.values():
            unfenced = (
                node is not chosen and node.data == PRIMARY and (not node.fenced or node.manual_start_at is not None)
            )
            assert not unfenced, f"{chosen.name} is promoted while {node.name} is not fenced"
        missing = world.acknowledged.difference(chosen.wal.entries())
        assert not (missing and complete), f"{len(missing)} acknowledged writes are missing on {chosen.name}"
        world.acknowledged -= missing
        chosen.timeline = world.highest = world.highest + 1
        others = (node.timeline for node in world.nodes.values() if node is not chosen)
        assert max(others, default=0) < chosen.timeline, "two timelines of one number"
        chosen.data, chosen.follows, chosen.wal = PRIMARY, "", chosen.wal.then(f"timeline {chosen.timeline}")

    def _bring_back(self, node: Server) -> None:
        world = self.world
        primaries = [peer for peer in self._answering() if peer.data == PRIMARY]
        if not primaries:
            self._start(node)
        elif world.streams(node) or node.rejoining or primaries[0] is node:
            raise Failed
        elif node.serves and not node.blocked and primaries[0].wal.begins_with(node.wal):
            node.follows = primaries[0].name
        elif node.process != "inconsistent" or node.follows != primaries[0].name or world.waits_for_lost_wal(node):
            self._restart_as_standby(node)

    def _end_intruder(self, node: Server) -> None:
        assert node.fenced, f"{node.name} is ended, and not fenced"
        self.step()
        if node.manual_start_at is not None:
            self.world.die(node, policy=False)

    def _restart_as_standby(self, node: Server) -> None:
        if node.runs:
            self.world.die(node, policy=False)
            self.step()
        if node.data == PRIMARY or node.fenced or not node.runs:
            node.marker = (
                "rebuild" if node.marker in {"rewinding", "stranded"} else "rejoin" if node.data or node.fenced else ""
            )
        self.step()
        self._start(node)

    def _start(self, node: Server) -> None:
        node.restarts = True
        self.world.start(node)

    def _tidy(self) -> None:
        if cleaned_up := primary_of(self.view):
            self.world.last = cleaned_up.name
        self.step()
        for node in self._answering():
            primary = primary_of(self.view)
            if primary and node.data == STANDBY and not self.world.streams(node):
                target = self.world.nodes[primary.name]
                if target.writable and target.wal.begins_with(node.wal):
                    node.follows = primary.name
        self.world.record = None

    def _reinstate(self) -> None:
        """As Actions.reinstate: the recorded old primary, else the only fenced one, if all other nodes are standbys."""
        world = self.world
        fenced = [node for node in world.nodes.values() if node.fenced and node.data == PRIMARY]
        recorded = [node for node in fenced if world.record and world.record[0] == node.name]
        if any(node.data == PRIMARY and not node.fenced for node in world.nodes.values()):
            raise Failed
        if not recorded and len(fenced) != 1:
            raise Failed
        old = (recorded or fenced)[0]
        if self._last_primary_lost_data(old):
            raise Failed
        if world.record and world.record[1]:
            self._fence(world.nodes[world.record[1]])
            if world.nodes[world.record[1]].data == PRIMARY:
                old = world.nodes[world.record[1]]
        self.step()
        if old.marker == "rewinding":
            raise Failed
        missing = world.acknowledged.difference(old.wal.entries())
        assert not missing, f"{len(missing)} acknowledged writes are missing on {old.name}, which is primary again"
        self._require_fences(NO_SERVER)
        old.marker = "reinstate"
        self.step()
        self._start(old)


def _require_evidence(world: World, decision: FailOver) -> None:
    """Check against the simulated truth that the node to be fenced has died, or was unreachable for long enough."""
    if decision.old is None:
        return
    deaths = [at for at, name in world.deaths if name == decision.old]
    died = any(world.now - at < 5.0 for at in deaths) or len([at for at in deaths if world.now - at < 61.0]) >= 3
    unreachable_for = world.now - world.unreachable_since.get(decision.old, world.now)
    runs = world.nodes[decision.old].runs
    assert died or not runs or unreachable_for >= 1.0, (
        f"{decision} at {world.now:.2f}, and it serves (unreachable for {unreachable_for:.2f} s)"
    )
