"""The faults of a simulated cluster, and an operator who follows haop's hints."""

from collections.abc import Callable
from functools import partial

from haop.core.engines.base import ignore_event
from haop.core.engines.streaming import hints
from haop.core.engines.streaming.failover import Failover, PromotionPolicy
from haop.errors import HaopError
from haop.guard.observations import Miss
from haop.model.status import NoAnswer
from haop.system.progress import NO_PROGRESS
from tests.soak import repair_hints
from tests.unit.simulation.engine import Engine
from tests.unit.simulation.guard import Guard
from tests.unit.simulation.world import COMMAND, NO_WAL, PRIMARY, STANDBY, STEP, Server, World

RECOVERY_SECONDS = 200.0
RESTART, PAUSED = COMMAND, "paused"

Event = tuple[float, str, int]  # seconds after the previous event, its name, and its node (0: the primary)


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


def make_unreadable(_: World, node: Server) -> None:
    node.unreadable = True


def damage_the_wal(_: World, node: Server) -> None:
    """Corrupt the WAL a few writes before its end: the standbys have what was sent; new writes lie past the damage."""
    if node.data == PRIMARY:
        node.damaged = max(node.wal.length - 3, *(fork.at.position + 1 for fork in node.wal.forks), 0)


def lose_the_disk(world: World, node: Server) -> None:
    world.die(node)
    world.destroyed = True
    node.data, node.wal, node.timeline, node.damaged = None, NO_WAL, 1, None


def break_server(world: World, node: Server) -> None:
    """Its server ends, and does not start again; its data are intact."""
    node.broken = True
    world.die(node)


def fail_over_to(world: World, node: Server) -> None:
    """`haop failover --to NODE --yes`, once the guard has ended its action."""
    if world.maintenance == RESTART or (world.guard and world.guard.acting):
        world.pending.append((world.now + STEP, partial(fail_over_to, world, node)))
    else:
        _fail_over(world, node.name, accept_loss=False)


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
    """The command waits until the node answers; or times out."""
    if node.runs and not node.serves and world.now - begun <= (5.0 if node.hung else 30.0):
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
        make_unreadable,
        break_server,
        fail_over_to,
        damage_the_wal,
        lose_the_disk,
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


def simulate(count: int, durability: str, *, auto_restart: bool, events: list[Event]) -> World:
    """Apply the events to a healthy cluster that its guard has seen."""
    nodes = {f"db{i}": Server(f"db{i}", STANDBY, process="up", follows="db1") for i in range(1, count + 1)}
    nodes["db1"].data, nodes["db1"].follows = PRIMARY, ""
    world = World(nodes, auto_restart, durability)
    world.engine = Engine(world)
    world.guard = Guard(world)
    world.run(3.0)
    at = world.now
    for pause, what, which in events:
        at += pause
        world.pending.append((at, partial(_apply_event, world, what, which)))
    while world.pending:  # a command may wait for the guard
        world.run(STEP)
    return world


def _apply_event(world: World, what: str, which: int) -> None:
    """Apply the event to the primary (0), or to one of the other nodes."""
    names = sorted(world.nodes, key=lambda name: (world.nodes[name].data != PRIMARY, name))
    EVENT_HANDLERS[what](world, world.nodes[names[which % len(names)]])


def recover(world: World) -> None:
    """Clear all faults. The cluster must become healthy: by itself, or after the loss of a disk by haop's hints."""
    for node in world.nodes.values():
        node.hung = node.cut = node.blocked = node.unreadable = node.broken = False
        node.promotable = True
    if world.maintenance == PAUSED:
        world.maintenance = None
    if world.guard is None or world.guard_dies_next:
        world.guard = Guard(world)
    if not wait_for(world, world.healthy) and world.destroyed:
        if not any(
            node.data and not node.needs_rebuild and node.process != "inconsistent" for node in world.nodes.values()
        ):
            return  # only a backup helps
        _follow_hints(world)
        wait_for(world, world.healthy)
    assert world.healthy(), world.describe()


def wait_for(world: World, condition: Callable[[], bool], seconds: float = RECOVERY_SECONDS) -> bool:
    end = world.now + seconds
    while world.now < end and not condition():
        world.run(1.0)
    return condition()


def _follow_hints(world: World) -> None:
    """Begin with the hint of `haop up`. The guard has long started what can be started."""
    hint = hints.without_primary(world.engine, world.engine.status())
    for _ in range(3):
        *_, command = repair_hints.commands(hint, world.nodes)
        to = command[command.index("--to") + 1] if "--to" in command else None
        if not (hint := _fail_over(world, to, accept_loss="--accept-loss" in command)):
            return


def _fail_over(world: World, to: str | None, *, accept_loss: bool) -> str | None:
    """`haop failover`; returns the hint of its error."""
    before, world.maintenance = world.maintenance, COMMAND
    world.accepted = world.accepted or accept_loss
    try:
        Failover(world.engine, to, PromotionPolicy.of(world.engine, accept_loss=accept_loss)).run(
            NO_PROGRESS, ignore_event
        )
    except HaopError as error:
        world.acts.append((world.now, f"failover --to {to}: {error.message}; {error.hint}"))
        return error.hint
    finally:
        world.maintenance = before
        if world.guard:
            world.guard.view = world.guard.view.with_pause(COMMAND, world.now)
    return None
