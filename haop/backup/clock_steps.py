"""Finds the points of the WAL that match a time target. There are several where the server's clock was set back.

A recovery ends before the first transaction after its target. That is right only if no later transaction has an
earlier time.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Self

from haop.backup import choice
from haop.backup.choice import Choice, Route, WalRun
from haop.backup.commit import Commit
from haop.backup.repository import Backup, Repository, local_time
from haop.backup.service import BackupService
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.system.clock import SYSTEM_CLOCK

# A transaction reads the clock before it gets its place in the WAL, so concurrent ones are a little out of order.
_DISORDER = timedelta(seconds=2)
_SEGMENTS_BEFORE_BACKUP = 4
_MOST_NAMED = 6


@dataclass(frozen=True, slots=True)
class Crossing:
    """A transaction that `backup.sh crossings` prints, with the time of the transaction before it."""

    lsn: Lsn
    time: datetime
    previous: datetime | None

    @classmethod
    def parse(cls, line: str) -> Self:
        """Parse a line of `backup.sh crossings`."""
        lsn, time, previous = line.split()
        return cls(Lsn.parse(lsn), _utc(time), None if previous == "-" else _utc(previous))


def candidates(crossings: Iterable[Crossing], target: datetime, now: datetime) -> list[Crossing | None]:
    """Return each transaction before which a recovery to the target could end; None is the end of the WAL. Pure."""
    found: list[Crossing | None] = [None]
    for each in crossings:
        if found[-1] and each.lsn > found[-1].lsn and each.time < found[-1].time - _DISORDER:
            found.append(None)
        if not found[-1] and each.time > target:
            found[-1] = each
    # No transaction has followed the clock's correction yet. Another host's clock may be a little ahead.
    is_in_future = found[-1] and found[-1].time > now + timedelta(minutes=1)
    return [*found, None] if is_in_future else found


def runs_backwards(service: BackupService, wal: WalRun, target: datetime) -> bool:
    """Return whether the times of this WAL's transactions pass the target more than once."""
    return len(candidates(_read(service, wal, target), target, SYSTEM_CLOCK.now())) > 1


def require_one_point(service: BackupService, repository: Repository, route: Route, chosen: Choice) -> None:
    """Refuse a time target that several points of the WAL match; the hint names each.

    Raises:
        Refused: the times of transactions run backwards around the target.
    """
    assert route.time
    rest = choice.wal_run(repository, route.history, chosen.stop)
    parts = (wal_before(repository, route, chosen.backup), rest)
    found = candidates(
        (each for wal in parts for each in _read(service, wal, route.time)), route.time, SYSTEM_CLOCK.now()
    )
    if len(found) > 1:
        problem = f"the server's clock was set back, so {len(found)} points of the WAL match {local_time(route.time)}"
        raise Refused(problem, hint=_hint(repository, route, found))


def wal_before(repository: Repository, route: Route, backup: Backup) -> WalRun:
    """Return the WAL before a backup in which a clock that was ahead may have passed the route's time already.

    The times of its files show such a clock. An idle server may have completed no segment meanwhile.
    """
    if not route.time:
        return WalRun(start=backup.start, segments=())
    size, start = repository.segment_bytes, repository.number(backup.start)
    runs = (each.segments for each in choice.wal_runs(repository, route.history))
    earlier = [key for run in runs if run and run[-1][1] >= start - 1 for key in run if key[1] < start]
    ahead = (number for timeline, number in earlier if repository.segments[timeline, number].written > route.time)
    first = min(next(ahead, start), start - _SEGMENTS_BEFORE_BACKUP)
    segments = tuple(key for key in earlier if key[1] >= first)
    return WalRun(start=Lsn((segments[0][1] if segments else start) * size), segments=segments)


def _read(service: BackupService, wal: WalRun, target: datetime) -> list[Crossing]:
    """Return the transactions of this WAL at which the times pass the target, or run backwards after it."""
    printed = service.run("crossings", str(wal.start), choice.scan_time(target), *wal.runs) if wal.segments else ""
    return [*map(Crossing.parse, printed.splitlines())]


def _hint(repository: Repository, route: Route, found: Sequence[Crossing | None]) -> str:
    def option(lsn: Lsn) -> str:
        if route.history == repository.history:
            return f"--to-lsn {lsn}"
        return f"--before {Commit(lsn, route.history.timeline_at(lsn))}"

    def describe(point: Crossing | None) -> str:
        if point is None:
            return "--latest, after the last commit" if route.history == repository.history else "the end of that WAL"
        after = f"after a commit of {local_time(point.previous)} and " if point.previous else ""
        return f"{option(point.lsn)}, {after}before one of {local_time(point.time)}"

    named = "; or ".join(map(describe, found[-_MOST_NAMED:]))
    return f"in place of --to-time, give one of these; each has the commits of those before it: {named}"


def _utc(text: str) -> datetime:
    return datetime.fromisoformat(text).replace(tzinfo=UTC)
