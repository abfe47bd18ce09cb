"""Draws a history from a seed, or reads it from its name."""

import random
from dataclasses import dataclass, replace

from tests.journeys.losses import actions
from tests.journeys.losses.stack import DIMENSIONS, Stack

Step = tuple[str, ...]  # names of actions
LOSS = "loss"  # ends a step: the machine is lost while a fault of the store still lasts
_BLOCK = 6  # the seeds 0 to 5, 6 to 11 and so on share all actions and all values of the stack among them


@dataclass(frozen=True)
class History:
    seed: int
    stack: Stack
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        """The name that repeats it, even after the tables have changed."""
        return f"{self.seed}:{self.stack}," + ",".join("+".join(step) for step in self.steps)


def drawn(seed: int) -> History:
    """Return a sixth of all actions and a backup, in random order. The machine is lost after one of them."""
    chance = random.Random(seed)
    names = _hand(seed, "actions", [*actions.DEALT])
    values = {name: _hand(seed, name, [*each] * (_BLOCK // len(each)))[0] for name, each in DIMENSIONS.items()}
    if "wrong-clock" in names:
        values["postgres"] = "17"
    if values["step"] == "adopt":  # haop refuses nodes whose mount another container writes to
        values["data"] = "own-volume"
    lost_after = chance.choice(names)
    names.insert(chance.randint(0, len(names)), "backup")
    steps = []
    for name in names:
        step = [name, *["snapshot"] * (name in actions.OF_FILES), *[LOSS] * (name == lost_after)]
        # A return reads from the store, and stores an image there.
        if chance.random() < (0.5 if name == lost_after else 0.2) and name != "returned-deployment":
            # haop cannot see a removal, and the test no upload, in a store that is down.
            needs_store = name in actions.REMOVALS or name == "killed-upload"
            step.insert(0, "slow-store" if needs_store else chance.choice([*actions.STORE_FAULTS]))
        steps.append(tuple(step))
    if any("slow-store" in step for step in steps):  # An image would take an hour on that line.
        values["image"] = "excluded"
    return History(seed, Stack(**values), tuple(steps))


def shortened(history: History) -> History:
    """Return the first two steps. The machine is lost only at the end, because each loss costs a host and a restore."""
    return replace(history, steps=tuple(tuple(name for name in step if name != LOSS) for step in history.steps[:2]))


def _hand(seed: int, name: str, deck: list[str]) -> list[str]:
    block, place = divmod(seed, _BLOCK)
    return random.Random(f"{name} {block}").sample(deck, len(deck))[place::_BLOCK]


def named(text: str) -> list[History]:
    """Histories by seeds or ranges of seeds. After a colon come values of the stack, and steps to take instead.

    >>> [history.seed for history in named("3 7-9")]
    [3, 7, 8, 9]
    >>> (history,) = named("3:store=sftp,slow-store+store-path+loss,backup")
    >>> history.stack.store, history.steps
    ('sftp', (('slow-store', 'store-path', 'loss'), ('backup',)))
    """
    found = []
    for name in text.split():
        seeds, _, choices = name.partition(":")
        first, _, last = seeds.partition("-")
        found += [_with(drawn(seed), choices) for seed in range(int(first), int(last or first) + 1)]
    return found


def _with(history: History, choices: str) -> History:
    values, steps = {}, []
    for choice in filter(None, choices.split(",")):
        dimension, _, value = choice.partition("=")
        if value in DIMENSIONS.get(dimension, ()):
            values[dimension] = value
        elif set(step := choice.split("+")) <= {*actions.ACTIONS, LOSS}:
            steps.append(tuple(step))
        else:
            raise ValueError(f"{choice} is neither a value of stack.py nor a step of actions.py")
    return History(history.seed, replace(history.stack, **values), tuple(steps) or history.steps)
