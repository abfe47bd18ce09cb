"""Generate fault histories: a seed determines the cluster, the faults and the steps at which they come. Pure."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from tests.support import PATRONI_POSTGRES


class Kind(StrEnum):
    """The kinds of faults."""

    KILL = "kill"
    LOSE_DISK = "lose-disk"  # the node's data and markers; never the last copy
    POWER_CUT = "power-cut"  # of all nodes; they return in any order
    LAG = "lag"  # a standby stays connected, but receives nothing
    CUT = "cut"  # a standby loses its connection, and cannot connect again
    PARTITION = "partition"  # local processes cannot be partitioned
    SWITCHOVER = "switchover"
    RESTART = "restart"
    # On one machine:
    STOP = "stop"  # not by haop: SIGINT, `docker stop`
    FREEZE = "freeze"
    FULL_DISK = "full-disk"  # needs root, to create file systems
    DAMAGE = "damage"  # within the WAL that no standby has; valid pages follow
    HOLD = "hold"  # a query on a standby blocks replay
    HAND_RESTART = "hand-restart"  # `pg_ctl restart`, `docker restart`
    HAND_START = "hand-start"  # of a data directory that is fenced: `pg_ctl start`, `docker run` of its volume
    GUARD_KILL = "guard-kill"
    GUARD_FREEZE = "guard-freeze"
    # Over hosts:
    HOST_OFF = "host-off"
    HOST_LOST = "host-lost"  # it returns with an empty disk, so without its etcd member, too
    ETCD_LOST = "etcd-lost"  # the data of every member


class Role(StrEnum):
    """The target of a fault, which is looked up when the fault comes."""

    PRIMARY = "primary"  # the node that was promoted last
    STANDBY = "standby"  # one that neither lags nor is being repaired, if there is one
    STANDBYS = "standbys"
    REPAIRED = "repaired"  # the node on which the step was observed
    NONE = ""


class Step(StrEnum):
    """The steps of a repair that can be observed from outside."""

    FENCED = "fenced"  # the fence marker is written; on one machine
    PROMOTING = "promoting"  # the promotion is recorded, but not done; on one machine
    PROMOTED = "promoted"  # the standby has left recovery; the other nodes do not follow it yet
    RESTARTING = "restarting"
    REWINDING = "rewinding"
    CLONING = "cloning"
    ANY = "any step"


class Until(StrEnum):
    """The end of a fault that lasts, such as a freeze or a host that is off, unless it has a number of seconds."""

    REPLACED = "replaced"  # another node is promoted
    LATE = "late"  # the operator has a primary, or nothing left to try


@dataclass(frozen=True, slots=True)
class Event:
    """A fault. It comes at a step of the repair that is under way; without a step, after `pause` seconds."""

    kind: Kind
    on: Role
    at: Step | None = None
    pause: float = 0.0
    lasts: float | Until = Until.LATE

    def __str__(self) -> str:
        when = f"at {self.at}" if self.at else f"after {self.pause:g} s"
        return f"{when}: {self.kind} {self.on}".strip()


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """A cluster's configuration and a sequence of events."""

    seed: int
    runtime: str
    nodes: int
    durability: str  # "async", "sync" or "sync_strict"
    major: int
    salvage: bool
    fast_failover: bool
    heavy: bool  # whether a further client rewrites a large table all the time
    events: tuple[Event, ...]
    kept: tuple[int, ...]  # indexes into the seed's full list of events

    @property
    def name(self) -> str:
        """The value of `HAOP_SOAK_HISTORY` that repeats this history."""
        return f"{self.seed}:{','.join(map(str, self.kept))}"

    def has(self, kind: Kind) -> bool:
        return any(event.kind is kind for event in self.events)


BATCH = 50
_MAJORS = (15, 18)
# With these the first 30 seeds, and over hosts the first 15, have the variety that tests/unit/test_soak.py asks for.
_OFFSETS = {False: 311_000, True: 11_000}
_FAILOVER = (Step.FENCED, Step.PROMOTING, Step.PROMOTED)

# First faults: a weight, the fault, and the steps of its repair.
_First = tuple[int, Kind, Role, Sequence[Step]]
_FIRST_ON_ONE_MACHINE: Sequence[_First] = (
    (8, Kind.KILL, Role.PRIMARY, (*_FAILOVER, Step.RESTARTING, Step.REWINDING, Step.REWINDING)),
    (5, Kind.LOSE_DISK, Role.PRIMARY, (*_FAILOVER, Step.CLONING)),
    (6, Kind.KILL, Role.STANDBY, (Step.RESTARTING,)),
    (3, Kind.LOSE_DISK, Role.STANDBY, (Step.CLONING,)),
    (2, Kind.POWER_CUT, Role.NONE, (Step.RESTARTING,)),
    (2, Kind.FREEZE, Role.PRIMARY, _FAILOVER),
    (2, Kind.PARTITION, Role.PRIMARY, _FAILOVER),
    (1, Kind.STOP, Role.PRIMARY, _FAILOVER),
    (1, Kind.SWITCHOVER, Role.NONE, (Step.PROMOTING, Step.PROMOTED, Step.RESTARTING)),
    (1, Kind.FULL_DISK, Role.PRIMARY, (Step.ANY,)),
    (1, Kind.DAMAGE, Role.PRIMARY, _FAILOVER),
    (1, Kind.HAND_START, Role.PRIMARY, (Step.RESTARTING,)),
)
_FIRST_OVER_HOSTS: Sequence[_First] = (
    (3, Kind.KILL, Role.PRIMARY, (Step.PROMOTED, Step.REWINDING)),
    (3, Kind.HOST_OFF, Role.PRIMARY, (Step.PROMOTED, Step.REWINDING)),
    (3, Kind.LOSE_DISK, Role.PRIMARY, (Step.PROMOTED, Step.CLONING)),
    (1, Kind.HOST_LOST, Role.PRIMARY, (Step.PROMOTED,)),
    (2, Kind.PARTITION, Role.PRIMARY, (Step.PROMOTED,)),
    (2, Kind.KILL, Role.STANDBY, (Step.RESTARTING,)),
    (2, Kind.LOSE_DISK, Role.STANDBY, (Step.CLONING,)),
    (3, Kind.POWER_CUT, Role.NONE, (Step.RESTARTING,)),
    (1, Kind.SWITCHOVER, Role.NONE, (Step.PROMOTED, Step.RESTARTING)),
)

# Faults during a repair: a weight, and the fault.
_Later = tuple[int, Kind, Role]
_LATER: Sequence[_Later] = (
    (8, Kind.LOSE_DISK, Role.PRIMARY),
    (3, Kind.LOSE_DISK, Role.STANDBY),
    (2, Kind.LOSE_DISK, Role.REPAIRED),
    (4, Kind.KILL, Role.PRIMARY),
    (3, Kind.KILL, Role.STANDBY),
    (3, Kind.KILL, Role.REPAIRED),
    (4, Kind.POWER_CUT, Role.NONE),
    (1, Kind.CUT, Role.STANDBY),
    (1, Kind.PARTITION, Role.PRIMARY),
    (1, Kind.RESTART, Role.STANDBY),
)
_LATER_ON_ONE_MACHINE: Sequence[_Later] = (
    *_LATER,
    (1, Kind.FREEZE, Role.PRIMARY),
    (1, Kind.FREEZE, Role.STANDBY),
    (1, Kind.FULL_DISK, Role.STANDBY),
    (1, Kind.HAND_RESTART, Role.PRIMARY),
    (1, Kind.GUARD_KILL, Role.NONE),
    (1, Kind.GUARD_FREEZE, Role.NONE),
)
_LATER_OVER_HOSTS: Sequence[_Later] = (
    *_LATER,
    (4, Kind.HOST_OFF, Role.PRIMARY),
    (2, Kind.HOST_OFF, Role.STANDBY),
    (3, Kind.HOST_LOST, Role.PRIMARY),
    (1, Kind.HOST_LOST, Role.STANDBY),
    (2, Kind.ETCD_LOST, Role.NONE),
)
# Nothing repairs these by itself, so there would be no step for a third fault.
_LAST = {Kind.GUARD_KILL, Kind.GUARD_FREEZE, Kind.ETCD_LOST}


def drawn(seed: int, *, hosts: bool = False) -> History:
    """Generate the history of a seed: perhaps a standby that lags, then two or three faults that overlap.

    The durability goes round with the seed. On one machine every fifth seed runs on Compose, every fifteenth has a
    heavy writer, and every second batch has two nodes. Over hosts every second `sync_strict` has `fast_failover`.
    """
    rng = random.Random(seed + _OFFSETS[hosts])
    runtime = "hosts" if hosts else "local" if seed % 5 else "compose"
    durability = ("async", "sync", "sync_strict")[seed % 3]
    events = _events(rng, runtime)
    is_rewound = any(event.at is Step.REWINDING for event in events)
    has_small_disks = any(event.kind is Kind.FULL_DISK for event in events)
    return History(
        seed=seed,
        runtime=runtime,
        nodes=2 if not hosts and (seed - 1) // BATCH % 2 else 3,
        durability=durability,
        major=PATRONI_POSTGRES if hosts else rng.choice(_MAJORS),
        salvage=hosts or not is_rewound,  # a salvage leaves nothing to rewind
        fast_failover=hosts and durability == "sync_strict" and seed % 2 == 0,
        heavy=not hosts and seed % 15 == 13 and not has_small_disks,
        events=events,
        kept=tuple(range(len(events))),
    )


def named(text: str, *, hosts: bool = False) -> list[History]:
    """The histories that are named by seeds, ranges of seeds, or `History.name`.

    >>> [history.seed for history in named("3 7-9")], named("17:0,1")[0].kept
    ([3, 7, 8, 9], (0, 1))
    """
    found = []
    for name in text.split():
        seeds, _, kept = name.partition(":")
        first, _, last = seeds.partition("-")
        for seed in range(int(first), int(last or first) + 1):
            whole = drawn(seed, hosts=hosts)
            found.append(only(whole, tuple(map(int, kept.split(",")))) if kept else whole)
    return found


def only(whole: History, kept: tuple[int, ...]) -> History:
    """The history with only the events in `kept`, which are indexes into the seed's full list."""
    events = tuple(event for number, event in zip(whole.kept, whole.events, strict=True) if number in kept)
    return replace(whole, events=events, kept=kept)


def shorter(history: History) -> Iterator[History]:
    """Yield each variant of the history that has one event less."""
    for gone in history.kept:
        if rest := tuple(number for number in history.kept if number != gone):
            yield only(history, rest)


def _events(rng: random.Random, runtime: str) -> tuple[Event, ...]:
    firsts = _FIRST_OVER_HOSTS if runtime == "hosts" else _FIRST_ON_ONE_MACHINE
    firsts = [each for each in firsts if _can_stage(each[1], runtime)]
    [(_, kind, on, steps)] = rng.choices(firsts, [each[0] for each in firsts])
    step = rng.choice(steps)
    before = _lag(rng, runtime, kind, step)
    # After the longer pause, commits no longer wait for a standby that is cut.
    pause = rng.choice((1.0, 1.0, 8.0)) if before and before.on is Role.STANDBY else 1.0
    events = [Event(kind, on, pause=pause, lasts=_first_lasts(rng, on, step)), _later(rng, runtime, step)]
    if events[-1].kind not in _LAST and rng.random() < 0.4:
        events[-1] = replace(events[-1], lasts=rng.choice((2.0, 8.0)))  # its end starts a repair, at the latest
        events.append(_later(rng, runtime, Step.ANY))
    return (before, *events) if before else tuple(events)


def _lag(rng: random.Random, runtime: str, first: Kind, step: Step) -> Event | None:
    """What makes the nodes differ before the first fault: else any of them could be promoted without a loss."""
    if step is Step.REWINDING:
        return Event(Kind.LAG, Role.STANDBYS, lasts=Until.REPLACED)
    if first in {Kind.SWITCHOVER, Kind.DAMAGE} or rng.random() < 0.3:  # these two need standbys that stream
        return None
    kinds = (Kind.LAG, Kind.LAG, Kind.CUT, Kind.CUT, *([] if runtime == "hosts" else [Kind.HOLD]))
    kind = rng.choice(kinds)
    return Event(kind, Role.STANDBYS if kind is Kind.LAG and rng.random() < 0.3 else Role.STANDBY)


def _first_lasts(rng: random.Random, on: Role, step: Step) -> float | Until:
    """A node is repaired only after it has returned, and a primary that returns at once is not replaced."""
    if on is not Role.PRIMARY:
        return rng.choice((0.0, 2.0))
    return rng.choice((Until.REPLACED, Until.LATE)) if step in _FAILOVER else Until.REPLACED


def _later(rng: random.Random, runtime: str, step: Step) -> Event:
    def is_possible(kind: Kind, on: Role) -> bool:
        is_dead = (step is Step.FENCED and on is Role.REPAIRED) or (step in _FAILOVER[:2] and on is Role.PRIMARY)
        return _can_stage(kind, runtime) and (kind is Kind.LOSE_DISK or not is_dead)

    faults = _LATER_OVER_HOSTS if runtime == "hosts" else _LATER_ON_ONE_MACHINE
    faults = [each for each in faults if is_possible(each[1], each[2])]
    [(_, kind, on)] = rng.choices(faults, [each[0] for each in faults])
    return Event(kind, on, at=step, lasts=rng.choice((2.0, 8.0, Until.LATE)))


def _can_stage(kind: Kind, runtime: str) -> bool:
    return runtime != "local" or kind is not Kind.PARTITION
