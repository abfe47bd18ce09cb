"""Check the clients' observations against the invariants. The only input from haop is what it reported as lost."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import combinations

from haop.model.lsn import Lsn

# The longest time for which two nodes may both be out of recovery.
OVERLAP_SECONDS = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Ack:
    """A row that a server acknowledged. Times are of the machine's monotonic clock."""

    number: int
    node: str
    started: str  # the postmaster's start time
    timeline: int
    lsn: Lsn  # the insert LSN before the commit
    sent: float
    at: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PrimaryObservation:
    """A server reported that it is out of recovery, at some time between `begun` and `ended`."""

    node: str
    started: str  # the postmaster's start time; once out of recovery, a postmaster stays so until it exits
    begun: float
    ended: float


@dataclass(frozen=True, slots=True)
class Gap:
    """A range of WAL that haop reported as missing; `end` is None if the end is unknown."""

    begin: Lsn
    end: Lsn | None


@dataclass(frozen=True, slots=True)
class Problem:
    """A violated invariant."""

    kind: str
    message: str


_LSN = r"[0-9A-F]{1,8}/[0-9A-F]{1,8}"
_MISSING_WAL = re.compile(
    rf"WAL(?:, (?P<begin>{_LSN}) to (?P<end>{_LSN}), (?:is|are)| after (?P<after>{_LSN}) (?:is|are|may be)) missing"
)


def reported_gaps(text: str) -> tuple[Gap, ...]:
    """The WAL that a message says is missing.

    >>> message = "4096 bytes of WAL, 0/5000148 to 0/5001148, are missing on db2 (they are in pg_wal of db1)"
    >>> [gap] = reported_gaps(message)
    >>> str(gap.begin), str(gap.end)
    ('0/5000148', '0/5001148')
    """
    return tuple(
        Gap(Lsn.parse(match["begin"] or match["after"]), Lsn.parse(match["end"]) if match["end"] else None)
        for match in _MISSING_WAL.finditer(text)
    )


def lost(acks: Iterable[Ack], rows: Set[int]) -> list[Ack]:
    """The acknowledged rows that are missing."""
    return [ack for ack in acks if ack.number not in rows]


def judge_loss(
    missing: Sequence[Ack], *, reported_at: float | None, accepted_at: float | None, strict: bool
) -> list[Problem]:
    """A loss needs `commits-lost`, and with `sync_strict` also `--accept-loss`. Neither covers a row of later."""
    found = []
    if unreported := [ack for ack in missing if reported_at is None or ack.sent > reported_at]:
        found.append(Problem("unreported-loss", f"without commits-lost: {_gone(unreported)}"))
    if strict and (unasked := [ack for ack in missing if accepted_at is None or ack.sent > accepted_at]):
        found.append(Problem("strict-loss", f"with sync_strict and without --accept-loss: {_gone(unasked)}"))
    return found


def judge_split(acks: Iterable[Ack]) -> list[Problem]:
    """No server acknowledges writes both before and after one of another node. Timeline numbers may be used twice."""
    seen = (PrimaryObservation(node=ack.node, started=ack.started, begun=ack.sent, ended=ack.at) for ack in acks)
    return [
        Problem("two-primaries", f"{one} and {other} both acknowledged writes for {seconds:.2f} s")
        for one, other, seconds in _overlaps(seen)
    ]


def judge_overlap(observations: Iterable[PrimaryObservation]) -> list[Problem]:
    """No two servers are out of recovery together for long."""
    return [
        Problem("two-primaries", f"{one} and {other} were both out of recovery for {seconds:.2f} s")
        for one, other, seconds in _overlaps(observations)
        if seconds > OVERLAP_SECONDS
    ]


def judge_copies(rows: Mapping[str, Set[int]], primary: str) -> list[Problem]:
    """Every standby has exactly the primary's rows."""
    return [
        Problem(
            "unhealthy",
            f"{node} has {len(theirs - rows[primary])} rows that {primary} has not, "
            f"and lacks {len(rows[primary] - theirs)}",
        )
        for node, theirs in rows.items()
        if theirs != rows[primary]
    ]


def _overlaps(observations: Iterable[PrimaryObservation]) -> Iterator[tuple[str, str, float]]:
    """Two nodes and the seconds for which both were primary. Only proven overlap counts, so load causes no alarm."""
    certain: dict[tuple[str, str], tuple[float, float]] = {}
    for observation in observations:
        begin, end = certain.get((observation.node, observation.started), (observation.ended, observation.begun))
        certain[observation.node, observation.started] = (min(begin, observation.ended), max(end, observation.begun))
    for ((one, _), (begin, end)), ((other, _), (start, stop)) in combinations(certain.items(), 2):
        if one != other and begin < stop and start < end:
            yield one, other, max(min(end, stop) - max(begin, start), 0.0)


def _gone(acks: Sequence[Ack]) -> str:
    first = min(acks, key=lambda ack: ack.at)
    return (
        f"{len(acks)} rows are gone; the first: {first.number} of {first.node}, timeline {first.timeline}, {first.lsn}"
    )
