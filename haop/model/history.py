"""The WAL that a node has, and the one order of nodes by it. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cmp_to_key
from typing import Self

from haop.model.lsn import Lsn
from haop.model.server import Fork, Server


@dataclass(frozen=True, slots=True)
class History:
    """The timelines that a node has followed, and the end of its WAL."""

    timeline: int
    end: Lsn
    forks: tuple[Fork, ...] = ()  # where each earlier timeline ended; empty also if the history file is missing

    @classmethod
    def of(cls, server: Server) -> Self:
        """Return the WAL history that a server has reported."""
        return cls(server.timeline, server.wal_end, server.forks)

    @property
    def begin(self) -> Lsn:
        """The position at which its timeline forked from the previous one."""
        return self.forks[-1].at if self.forks else Lsn(0)

    def reached(self) -> History:
        """Return this history without the timelines that begin after the end of its WAL.

        A standby learns of a timeline before it has that timeline's WAL.

        >>> History(2, Lsn(5), (Fork(timeline=1, at=Lsn(9)),)).reached()
        History(timeline=1, end=Lsn(position=5), forks=())
        """
        if self.end >= self.begin:
            return self
        return History(self.forks[-1].timeline, self.end, self.forks[:-1]).reached()

    def is_unrelated(self, other: History) -> bool:
        """Return whether neither timeline is in the history of the other; False if a history file is missing."""
        older, newer = sorted((self, other), key=lambda history: history.timeline)
        if not newer.forks:
            return False
        if older.timeline not in {newer.timeline, *(fork.timeline for fork in newer.forks)}:
            return True
        past = tuple(fork for fork in newer.forks if fork.timeline < older.timeline)
        return bool(older.forks) and older.forks != past

    def is_rival(self, other: History) -> bool:
        """Return whether two promotions gave different timelines the same number: each may have the last writes."""
        one, another = self.reached(), other.reached()
        return one.timeline == another.timeline and one.is_unrelated(another)

    def is_behind(self, other: History) -> bool:
        return compare(self, other) < 0

    def __str__(self) -> str:
        forked = f" (forked from {self.forks[-1].timeline} at {self.begin})" if self.forks else ""
        return f"timeline {self.timeline}{forked} up to {self.end}"


def compare(one: History, other: History) -> int:
    """Compare two histories by timeline, fork point and position; positive if the first is more advanced.

    A later timeline wins although an earlier one may reach a higher position: that WAL was given up at the promotion.

    >>> compare(History(2, Lsn(5), (Fork(timeline=1, at=Lsn(3)),)), History(1, Lsn(9)))
    1
    """
    has_rivals = one.is_rival(other)
    first, second = (
        (each.timeline, each.begin if has_rivals else Lsn(0), each.end) for each in (one.reached(), other.reached())
    )
    return (first > second) - (first < second)


def most_advanced_first(histories: Mapping[str, History]) -> list[str]:
    """Return the nodes' names, the most advanced WAL first. Equal nodes keep their order."""
    key = cmp_to_key(compare)
    return sorted(histories, key=lambda name: key(histories[name]), reverse=True)
