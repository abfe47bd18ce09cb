"""Generate fault histories: a seed determines the cluster, the events and their timing. Pure functions."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum


class Kind(StrEnum):
    """The kinds of events. The comments note where the runtimes differ."""

    KILL = "kill"
    STOP = "stop"  # not by haop: SIGINT, `docker stop`
    FREEZE = "freeze"
    THAW = "thaw"  # of everything that is frozen or partitioned, including the guard
    PARTITION = "partition"  # Compose only: local processes cannot be partitioned
    FULL_DISK = "full-disk"  # needs root, to create file systems
    DAMAGE = "damage"  # within the WAL that no standby has; valid pages follow
    HAND_RESTART = "hand-restart"  # `pg_ctl restart`, `docker restart`
    HAND_START = "hand-start"  # of a data directory that is fenced: `pg_ctl start`, `docker run` of its volume
    GUARD_KILL = "guard-kill"
    GUARD_FREEZE = "guard-freeze"
    FAILOVER = "failover"
    UP = "up"
    SWITCHOVER = "switchover"
    RESTART = "restart"
    HOLD = "hold"  # a query on a standby blocks replay indefinitely
    DOUBLE = "double"  # the primary is killed, and its successor within two seconds


_PRIMARY, _STANDBY = "primary", "standby"
_TARGETS = {
    Kind.KILL: (_PRIMARY, _PRIMARY, _STANDBY),
    Kind.STOP: (_PRIMARY, _STANDBY),
    Kind.FREEZE: (_PRIMARY, _PRIMARY, _STANDBY),
    Kind.PARTITION: (_PRIMARY, _STANDBY),
    Kind.FULL_DISK: (_PRIMARY, _STANDBY),
    Kind.DAMAGE: (_PRIMARY,),
    Kind.HAND_RESTART: (_PRIMARY, _PRIMARY, _STANDBY),
    Kind.HAND_START: (_PRIMARY,),
    Kind.RESTART: (_PRIMARY, _STANDBY),
    Kind.HOLD: (_STANDBY,),
    Kind.DOUBLE: (_PRIMARY,),
}
_PAUSES = (0.0, 0.2, 0.5, 1.0, 2.0, 4.0, 8.0)
_MAJORS = (15, 18)


@dataclass(frozen=True, slots=True)
class Event:
    """An event on the node that has the given role at that time, and the pause before the next event."""

    kind: Kind
    on: str  # "primary", "standby", or "" if the event has no target node
    pause: float  # seconds; for a double failover, the time until the second kill

    def __str__(self) -> str:
        return f"{self.kind}{f' {self.on}' if self.on else ''} +{self.pause:g}"


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """A cluster's configuration and a sequence of events."""

    seed: int
    runtime: str
    nodes: int
    durability: str
    major: int
    heavy: bool  # whether a further client rewrites a large table all the time
    events: tuple[Event, ...]
    kept: tuple[int, ...]  # indexes into the seed's full list of events

    @property
    def name(self) -> str:
        """The value of `HAOP_SOAK_HISTORY` that repeats this history."""
        return f"{self.seed}:{','.join(map(str, self.kept))}"

    def has(self, kind: Kind) -> bool:
        return any(event.kind is kind for event in self.events)


def drawn(seed: int, kinds: Sequence[Kind] = tuple(Kind), longest: int = 6) -> History:
    """Generate the history of a seed; odd seeds run on Compose, and those that end in 3 or 8 have a heavy writer.

    Args:
        seed: any number.
        kinds: the kinds of events to choose from.
        longest: the maximum number of events.
    """
    runtime = ("local", "compose")[seed % 2]
    rng = random.Random(seed)
    possible = [kind for kind in kinds if runtime == "compose" or kind is not Kind.PARTITION]
    nodes, durability, major = rng.choice((2, 3)), rng.choice(("async", "sync")), rng.choice(_MAJORS)
    events = tuple(_event(rng, possible) for _ in range(rng.randint(3, longest)))
    return History(
        seed=seed,
        runtime=runtime,
        nodes=nodes,
        durability=durability,
        major=major,
        heavy=seed % 5 == 3 and all(event.kind is not Kind.FULL_DISK for event in events),  # those disks are small
        events=events,
        kept=tuple(range(len(events))),
    )


def named(text: str) -> History:
    """The history with the given `History.name`.

    >>> named("17:0,2").kept
    (0, 2)
    """
    seed, _, kept = text.partition(":")
    whole = drawn(int(seed))
    return only(whole, tuple(int(number) for number in kept.split(",")) if kept else whole.kept)


def only(whole: History, kept: tuple[int, ...]) -> History:
    """The history with only the events in `kept`, which are indexes into the seed's full list."""
    events = tuple(event for number, event in zip(whole.kept, whole.events, strict=True) if number in kept)
    return replace(whole, events=events, kept=kept)


def shorter(history: History) -> Iterator[History]:
    """Yield each variant of the history that has one event less."""
    for gone in history.kept:
        if rest := tuple(number for number in history.kept if number != gone):
            yield only(history, rest)


def _event(rng: random.Random, possible: Sequence[Kind]) -> Event:
    kind = rng.choice(possible)
    return Event(kind, rng.choice(_TARGETS.get(kind, ("",))), rng.choice(_PAUSES))
