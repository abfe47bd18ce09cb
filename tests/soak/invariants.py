"""Check the clients' observations against the invariants. The only input from haop is its reports of missing WAL."""

import re
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import combinations

from haop.model.lsn import Lsn

# The longest time for which two nodes may both be out of recovery.
OVERLAP_SECONDS = 1.0
# A row's commit record comes slightly after the LSN that its INSERT returned, because other clients write too.
_SLACK_BYTES, _HEAVY_SLACK_BYTES = 2**16, 2**22


@dataclass(frozen=True, slots=True, kw_only=True)
class Ack:
    """A row that a server acknowledged. Times are of the machine's monotonic clock."""

    number: int
    node: str  # as reported by the server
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


def judge_loss(missing: Sequence[Ack], gaps: Sequence[Gap], *, heavy: bool = False) -> list[Problem]:
    """An acknowledged row may be lost only within WAL that haop reported as missing."""
    slack = _HEAVY_SLACK_BYTES if heavy else _SLACK_BYTES
    unreported = [ack for ack in missing if not any(_covers(gap, ack.lsn, slack) for gap in gaps)]
    if not unreported:
        return []
    first = min(unreported, key=lambda ack: ack.at)
    return [
        Problem(
            "lost",
            f"{len(unreported)} acknowledged rows are gone and nothing says so; the first: {first.number} "
            f"of {first.node}, timeline {first.timeline}, {first.lsn}",
        )
    ]


def judge_split(acks: Sequence[Ack]) -> list[Problem]:
    """No server acknowledges a write after a server on a later timeline has, and each timeline has only one primary."""
    found: list[Problem] = []
    first: dict[int, Ack] = {}
    for ack in sorted(acks, key=lambda ack: ack.at):
        first.setdefault(ack.timeline, ack)
    for timeline, earliest in first.items():
        late = [ack for ack in acks if ack.timeline < timeline and ack.sent > earliest.at]
        if late:
            whose = ", ".join(sorted({f"{ack.node} (timeline {ack.timeline})" for ack in late}))
            seconds = max(ack.at for ack in late) - earliest.at
            found.append(
                Problem(
                    "split",
                    f"{whose} acknowledged {len(late)} writes after {earliest.node} "
                    f"(timeline {timeline}) had, for {seconds:.2f} s",
                )
            )
    owners: dict[int, set[str]] = {}
    for ack in acks:
        owners.setdefault(ack.timeline, set()).add(ack.node)
    found += [
        Problem("timeline", f"{' and '.join(sorted(nodes))} both acknowledged writes on timeline {timeline}")
        for timeline, nodes in owners.items()
        if len(nodes) > 1
    ]
    return found


def judge_overlap(observations: Iterable[PrimaryObservation]) -> list[Problem]:
    """No two servers are out of recovery together for long. Only proven overlap counts, so load causes no alarm."""
    certain: dict[tuple[str, str], tuple[float, float]] = {}
    for observation in observations:
        begin, end = certain.get((observation.node, observation.started), (observation.ended, observation.begun))
        certain[observation.node, observation.started] = (min(begin, observation.ended), max(end, observation.begun))
    found = []
    for ((one, _), (begin, end)), ((other, _), (start, stop)) in combinations(certain.items(), 2):
        together = min(end, stop) - max(begin, start)
        if one != other and together > OVERLAP_SECONDS:
            found.append(Problem("overlap", f"{one} and {other} were both out of recovery for {together:.2f} s"))
    return found


def judge_copies(rows: Mapping[str, Set[int]], primary: str) -> list[Problem]:
    """Every standby has exactly the primary's rows."""
    return [
        Problem(
            "diverged",
            f"{node} has {len(theirs - rows[primary])} rows that {primary} has not, "
            f"and lacks {len(rows[primary] - theirs)}",
        )
        for node, theirs in rows.items()
        if theirs != rows[primary]
    ]


def _covers(gap: Gap, lsn: Lsn, slack: int) -> bool:
    """Whether a row that was inserted at `lsn` can lie within the gap."""
    return gap.begin.position <= lsn.position + slack and (gap.end is None or lsn <= gap.end)
