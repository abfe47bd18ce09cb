"""Draws a history from a seed, or reads it from its name."""

import random
from collections.abc import Callable
from dataclasses import dataclass, replace

from tests.journeys.twins import actions, stack
from tests.journeys.twins.stack import DIMENSIONS, Stack

# Names of actions. The plain twin works after the last one, so there is something to compare after every step.
Step = tuple[str, ...]
_HANDS = 8  # so many consecutive seeds share all routines among them


@dataclass(frozen=True)
class History:
    seed: int
    stack: Stack
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        """The name that repeats it, even after the tables have changed."""
        return f"{self.seed}:{self.stack}," + ",".join("+".join(step) for step in self.steps)


def drawn(seed: int) -> History:
    """Return a history for the adopted twin: eight steps at random, an eighth of all edits, and a wrong edit."""
    chance, chosen = random.Random(seed), stack.drawn(seed)
    steps = [
        *(_outage(chance, chosen) for _ in range(2)),
        *((name,) for name in chance.sample([*actions.ROUTINES], 2)),
        *((name,) for name in _hand(seed, actions.EDITS, actions.LAST_EDITS)),
        tuple(chance.sample([*actions.QUERIES, *actions.COMMANDS], 6)),
        _housekeeping(chance),
        (chance.choice([*actions.BOOTS]),),
        (chance.choice([*actions.CRASHES]),),
    ]
    chance.shuffle(steps)
    steps.insert(chance.randint(0, len(steps)), ([*actions.WRONG_EDITS][seed % len(actions.WRONG_EDITS)],))
    return History(seed, chosen, _with_last_routines_last(steps))


def dealt(seed: int) -> History:
    """Return a history for the protected twin: an eighth of all routines in random order, an outage, and a prune."""
    chance, chosen = random.Random(seed), stack.drawn(seed)

    tables = (actions.EDITS, actions.CONTAINER_ROUTINES, actions.ROUTINES, actions.BOOTS, actions.CRASHES)
    routines = _hand(seed, actions.LAST_ROUTINES, *tables)
    steps = [
        *((name,) for name in routines),
        tuple(_hand(seed, actions.QUERIES, actions.COMMANDS, actions.CONTAINER_QUERIES)),
        _outage(chance, chosen),
        _housekeeping(chance),
    ]
    chance.shuffle(steps)
    return History(seed, chosen, _with_last_routines_last(steps))


def _hand(seed: int, *tables: dict) -> list[str]:
    deck = [name for table in tables for name in table if name not in actions.PROTECTED_LEFT_OUT]
    return deck[seed % _HANDS :: _HANDS]


def _with_last_routines_last(steps: list[Step]) -> tuple[Step, ...]:
    return tuple(sorted(steps, key=lambda step: step[0] in actions.LAST_ROUTINES))


def _housekeeping(chance: random.Random) -> Step:
    return chance.choice([*actions.PRUNES, *actions.VOLUME_PRUNES, *actions.IMAGES]), chance.choice([*actions.UPS])


def _outage(chance: random.Random, chosen: Stack) -> Step:
    """The stack stops, up to two things happen, and it starts."""
    stop = chance.choice([*actions.STOPS, *actions.REMOVALS])
    prunes = [*actions.PRUNES]
    if chosen.data == "bind":
        prunes += actions.VOLUME_PRUNES
    meanwhile = chance.sample([*prunes, *actions.IMAGES, *actions.BOOTS], chance.choice((0, 1, 1, 2)))
    has_containers = stop not in actions.REMOVALS
    if has_containers and "network-prune" in meanwhile:
        starts = ["up-recreate"]  # a plain container, too, knows its network by an id that is gone
    elif has_containers and set(meanwhile).isdisjoint(prunes):
        starts = [*chance.choice((actions.STARTS, actions.UPS))]
    else:
        starts = [*actions.UPS]
    return (stop, *meanwhile, chance.choice(starts))


def named(text: str, draw: Callable[[int], History] = drawn) -> list[History]:
    """Histories by seeds or ranges of seeds. After a colon come values of the stack, and steps to take instead.

    >>> [history.seed for history in named("3 7-9")]
    [3, 7, 8, 9]
    >>> (history,) = named("3:engine=old,down+system-prune+up,reboot")
    >>> history.stack.engine, history.steps
    ('old', (('down', 'system-prune', 'up'), ('reboot',)))
    """
    found = []
    for name in text.split():
        seeds, _, choices = name.partition(":")
        first, _, last = seeds.partition("-")
        found += [_with(draw(seed), choices) for seed in range(int(first), int(last or first) + 1)]
    return found


def _with(history: History, choices: str) -> History:
    values, steps = {}, []
    for choice in filter(None, choices.split(",")):
        dimension, _, value = choice.partition("=")
        if value in DIMENSIONS.get(dimension, ()):
            values[dimension] = value
        elif set(step := choice.split("+")) <= actions.ACTIONS.keys():
            steps.append(tuple(step))
        else:
            raise ValueError(f"{choice} is neither a value of stack.py nor a step of actions.py")
    return History(history.seed, replace(history.stack, **values), tuple(steps) or history.steps)
