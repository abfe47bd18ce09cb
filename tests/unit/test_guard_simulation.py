"""A search over the guard's decisions: random faults of a cluster and its guard, at random times.

tests/unit/world.py checks these invariants at each step:

- At most one node accepts writes.
- A node is promoted only when every other node with a primary's data is fenced.
- The promoted node has every acknowledged write if salvage could read all WAL of the dead primary. Otherwise writes
  may be missing only if the guard had verified the candidate.
- No two timelines have the same number.
- No serving node is fenced, and the guard does nothing during maintenance.

Once the faults have stopped for long enough, there is one primary, and all standbys follow it.
"""

import os
from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import HealthCheck, Phase, example, given, seed, settings
from hypothesis import strategies as st

from haop.guard.observations import Miss
from haop.model.status import NoAnswer
from tests.conftest import SEED
from tests.unit.world import COMMAND, NO_WAL, PRIMARY, STANDBY, STEP, Guard, Server, World

pytestmark = pytest.mark.soak
EXAMPLES = 20_000 if os.environ.get("HAOP_SOAK") else 400
RECOVERY_SECONDS = 400.0
RESTART, PAUSED = COMMAND, "paused"

Event = tuple[float, str, int]  # seconds after the previous event, its name, and its node (0: the primary)


# --- Events


def kill(world: World, node: Server) -> None:
    world.die(node)


def stop(world: World, node: Server) -> None:
    """A clean stop outside haop: standbys have received everything, and no restart policy applies."""
    world.die(node, policy=False)


def hang(_: World, node: Server) -> None:
    node.hung = node.runs


def resume(world: World, _: Server) -> None:
    for node in world.nodes.values():
        node.hung = False


def cut(_: World, node: Server) -> None:
    node.cut = True


def block(_: World, node: Server) -> None:
    node.blocked = True


def clear_network_faults(world: World, _: Server) -> None:
    for node in world.nodes.values():
        node.blocked = node.cut = False


def follow_another(world: World, node: Server) -> None:
    """A standby cascades from another standby, with or without a slot; it may be inconsistent without one."""
    others = [each for each in world.nodes.values() if each is not node and each.data == STANDBY]
    case = int(world.now / STEP) % 3
    if node.data == STANDBY and others:
        node.follows = others[0].name
        others[0].slots = frozenset({node.name}) if case == 0 else frozenset()
        node.process = "inconsistent" if case == 1 and node.process == "up" else node.process
    elif node.process == "rejoining" and others:
        node.next_upstream = others[0].name


def restart_the_guard(world: World, _: Server) -> None:
    """Kill the guard at its current step, and start it again."""
    world.guard_dies_next = world.guard is not None
    world.pending.append((world.now + 2 * STEP, partial(start_the_guard, world, _)))


def be_slow(world: World, node: Server) -> None:
    node.slow_until = world.now + 0.8


def lose_the_disk(_: World, node: Server) -> None:
    node.unreadable = True


def damage_the_wal(_: World, node: Server) -> None:
    """Corrupt the WAL a few writes before its end: the standbys have what was sent; new writes lie past the damage."""
    if node.data == PRIMARY:
        node.damaged = max(0, node.wal.length - 3)


def delete_the_data(world: World, node: Server) -> None:
    world.die(node)
    world.destroyed = world.destroyed or node.data == PRIMARY
    node.data, node.wal, node.timeline, node.damaged = None, NO_WAL, 1, None


def refuse_promotion(_: World, node: Server) -> None:
    node.promotable = False


def start(world: World, node: Server) -> None:
    """An operator's docker start: of a fenced node, too."""
    world.start(node)


def serve_by_hand(world: World, node: Server, until: float | None = None) -> None:
    """An operator removes the fence and starts the node's server by hand, as soon as the node is fenced."""
    until = until or world.now + 10.0
    if node.marker == "fenced" and not node.runs and node.data:
        node.process, node.since, node.manual_start_at, node.due = "up", world.now, world.now, None
    elif world.now < until:
        world.pending.append((world.now + STEP, partial(serve_by_hand, world, node, until)))


def terminate_sessions(world: World, node: Server) -> None:
    """An administrator runs pg_terminate_backend on all other sessions."""
    if node.serves and node.session and world.guard:
        world.inbox.append((world.now, Miss(node.name, world.now, NoAnswer.ENDED, "terminated")))


def restart(world: World, node: Server) -> None:
    """`haop restart`: it holds the guard, and waits only for the guard's current action."""
    if world.maintenance == RESTART or (world.guard and world.guard.acting):
        world.pending.append((world.now + STEP, partial(restart, world, node)))
    elif node.serves:
        before, world.maintenance = world.maintenance, RESTART
        world.die(node, policy=False, intentional=True)
        world.start(node)
        world.pending.append((world.now + STEP, partial(_restarted, world, node, before, world.now)))


def _restarted(world: World, node: Server, before: str | None, begun: float) -> None:
    """The command waits until the node answers; if the server hangs, it times out."""
    if node.runs and not node.serves and not (node.hung and world.now - begun > 5.0):
        world.pending.append((world.now + STEP, partial(_restarted, world, node, before, begun)))
    else:
        world.maintenance = before


def pause_the_guard(world: World, node: Server) -> None:
    if world.guard and world.guard.acting:
        world.pending.append((world.now + STEP, partial(pause_the_guard, world, node)))
    elif not world.maintenance:
        world.maintenance = PAUSED


def resume_the_guard(world: World, _: Server) -> None:
    if world.maintenance == PAUSED:
        world.maintenance = None


def kill_the_guard(world: World, _: Server) -> None:
    world.guard_dies_next = True


def start_the_guard(world: World, _: Server) -> None:
    if world.guard is None:
        world.guard = Guard(world)


def freeze_the_guard(world: World, _: Server) -> None:
    if world.guard and not world.guard.acting:
        world.guard.frozen_until = world.now + 4.0


def lose_the_events(world: World, _: Server) -> None:
    world.events_lost_until = world.now + 10.0


EVENT_HANDLERS: dict[str, Callable[[World, Server], None]] = {
    each.__name__: each
    for each in (
        kill,
        stop,
        hang,
        resume,
        cut,
        block,
        clear_network_faults,
        be_slow,
        lose_the_disk,
        damage_the_wal,
        delete_the_data,
        refuse_promotion,
        start,
        terminate_sessions,
        restart,
        pause_the_guard,
        resume_the_guard,
        kill_the_guard,
        start_the_guard,
        freeze_the_guard,
        lose_the_events,
        serve_by_hand,
        follow_another,
        restart_the_guard,
    )
}
PAUSES = st.sampled_from((0.0, 0.125, 0.25, 0.375, 0.5, 0.75, 1.0, 2.0, 3.0, 6.0, 15.0, 30.0))
# The events that begin most incidents get extra weight.
EVENT_NAMES = st.sampled_from(
    (
        *sorted(EVENT_HANDLERS),
        *("kill", "hang", "cut", "kill_the_guard", "start_the_guard", "serve_by_hand", "follow_another") * 2,
    )
)
EVENTS = st.lists(st.tuples(PAUSES, EVENT_NAMES, st.integers(0, 2)), max_size=20)


def simulate(count: int, *, auto_restart: bool, events: list[Event]) -> World:
    """Apply the events, then clear all faults and give the cluster time to recover."""
    world = World.of(count, auto_restart=auto_restart)
    at = world.now
    for pause, what, which in events:
        at += pause
        world.pending.append((at, partial(_apply_event, world, what, which)))
    while world.pending:  # a command may wait for the guard
        world.run(STEP)
    _clear_faults(world)
    end = world.now + RECOVERY_SECONDS
    while world.now < end and not world.healthy():
        world.run(1.0)
    return world


def _apply_event(world: World, what: str, which: int) -> None:
    """Apply the event to the primary (0), or to one of the other nodes."""
    names = sorted(world.nodes, key=lambda name: (world.nodes[name].data != PRIMARY, name))
    EVENT_HANDLERS[what](world, world.nodes[names[which % len(names)]])


def _clear_faults(world: World) -> None:
    for node in world.nodes.values():
        node.hung = node.cut = node.blocked = node.unreadable = False
        node.promotable = True
    if world.maintenance == PAUSED:
        world.maintenance = None
    if world.guard is None:
        world.guard = Guard(world)


@seed(SEED)
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    database=None,
    suppress_health_check=[HealthCheck.too_slow],
    phases=[Phase.explicit, Phase.generate, Phase.shrink],
)
@given(count=st.integers(2, 3), auto_restart=st.booleans(), events=EVENTS)
# To become consistent, a standby needs WAL that the primary lost in its crash recovery.
@example(
    count=2,
    auto_restart=False,
    events=[(0.0, "damage_the_wal", 0), (0.0, "cut", 1), (0.0, "kill", 1), (6.0, "kill", 0)],
)
# The last primary's WAL is damaged, and an earlier primary waits for it: the last one is reinstated.
@example(
    count=3,
    auto_restart=True,
    events=[
        (0.0, "block", 0),
        (3.0, "kill", 2),
        (0.0, "damage_the_wal", 1),
        (0.75, "hang", 1),
        (6.0, "hang", 0),
        (15.0, "be_slow", 0),
    ],
)
# A primary that has hung for half a minute resumes just when there is a candidate again.
@example(
    count=2,
    auto_restart=True,
    events=[(0.0, "block", 1), (0.0, "kill", 0), (0.0, "restart_the_guard", 0), (0.5, "hang", 0), (30.0, "block", 0)],
)
def test_random_faults_lose_no_write_and_leave_one_primary(count: int, auto_restart: bool, events: list[Event]) -> None:
    world = simulate(count, auto_restart=auto_restart, events=events)
    # If writes were, or may have been, only on a deleted disk, an operator has to accept the loss.
    assert world.healthy() or world.destroyed or world.may_have_been_destroyed(), world.describe()
