"""The guard's loop in simulated time."""

from collections import deque
from contextlib import suppress

from haop.core.engines.base import ignore_event
from haop.core.engines.streaming import recovery
from haop.core.engines.streaming.guard_actions import StreamingGuardOperations
from haop.core.engines.streaming.sync_standbys import SyncStandbys
from haop.errors import HaopError
from haop.guard.decide import CleanUp, Decision, FailOver, KillIntruder, Reinstate, Repair, decide
from haop.guard.observations import (
    Answer,
    CleanupDone,
    CleanupStarted,
    ClientAccepted,
    FailedOver,
    Observation,
    RepairStarted,
    Tick,
    View,
    apply,
)
from haop.model.service import State
from tests.unit.simulation.world import COMMAND, PRIMARY, STANDBY, Killed, Server, World


class Guard:
    """The loop of haop/guard/loop.py, with the engine's operations. Only a rejoin is imitated."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.view = View.of(world.nodes, world.now)
        self.frozen_until = 0.0
        self.acting = False
        self.next_turn = self.next_sync = world.now
        self.operations = StreamingGuardOperations(world.engine)
        self.sync_standbys = SyncStandbys(world.engine, world.engine.reach)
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
        elif not self.view.busy and world.durability != "async" and world.now >= self.next_sync:
            self.next_sync, self.acting = world.now + 1.0, True
            with suppress(HaopError):
                self.sync_standbys.reconcile(world.engine.status(), world.now)
            self.acting = False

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
                    world.engine.data.enforce(name)
                case FailOver():
                    self._fail_over(decision)
                case Repair(name, _):
                    self.apply(RepairStarted(name, world.now))
                    self._bring_back(world.nodes[name])
                case CleanUp(primary, timeline):
                    self.apply(CleanupStarted(world.now))
                    self._tidy(primary)
                    self.apply(CleanupDone(primary, timeline))
                case Reinstate():
                    self.apply(FailedOver(world.now, None))
                    self.operations.reinstate()
        except HaopError as error:
            world.acts.append((world.now, error.message))
        self.acting = False
        self.inspect_nodes(everywhere=True)

    def _fail_over(self, decision: FailOver) -> None:
        world, verified = self.world, decision.candidate_verified
        # If the candidate is not verified, the old primary is probed once more.
        if verified or decision.old is None or not world._reached(world.nodes[decision.old]):
            _require_evidence(world, decision)
        silent = frozenset(n.name for n in self.view.nodes.values() if n.down or (verified and n.name == decision.old))
        try:
            promoted = self.operations.fail_over(ignore_event, silent=silent, certain=verified).node
        except HaopError:
            self.apply(FailedOver(world.now, None, verified))
            raise
        self.apply(FailedOver(world.now, promoted))

    def _bring_back(self, node: Server) -> None:
        world = self.world
        if not (primaries := [world.nodes[each.name] for each in world.engine.observe().primaries]):
            recovery.start_without_primary(world.engine, node.name)
        elif world.streams(node) or node.rejoining or primaries[0] is node:
            return
        elif node.serves and not node.blocked and primaries[0].wal.begins_with(node.wal):
            node.follows = primaries[0].name
        elif node.process != "inconsistent" or node.follows != primaries[0].name or world.waits_for_lost_wal(node):
            self._restart_as_standby(node)

    def _restart_as_standby(self, node: Server) -> None:
        engine = self.world.engine
        engine.runtime.stop(node.name)
        if node.data == PRIMARY or node.fenced or not node.runs:
            node.marker = (
                "rebuild" if node.marker in {"rewinding", "stranded"} else "rejoin" if node.data or node.fenced else ""
            )
        engine.runtime.start(node.name)

    def _tidy(self, primary: str) -> None:
        world, target = self.world, self.world.nodes[primary]
        world.engine.connect(primary)
        world.engine.promotions.settle(primary)
        for node in (world.nodes[each.name] for each in world.engine.observe().standbys):
            if (
                node.data == STANDBY
                and not world.streams(node)
                and target.writable
                and target.wal.begins_with(node.wal)
            ):
                node.follows = primary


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
