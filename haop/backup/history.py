"""Timelines, as their history files describe them. Pure."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Self

from haop.model.lsn import Lsn
from haop.model.server import Fork

ORIGINAL = "-"  # the writer that was not restored from backups
_LSN = "[0-9A-F]{1,8}/[0-9A-F]{1,8}"
_ENTRY = re.compile(rf"(\d+)\s+({_LSN})(?:\s+(.*))?")
_NOTE = re.compile(rf"haop restore at=(\d{{1,10}}(?:\.\d+)?) left=(\d+) end=({_LSN}) writer=(\S+) after=\S+")


@dataclass(frozen=True, slots=True)
class Restore:
    """A restore of the whole cluster: until then, the cluster was on another timeline."""

    at: datetime
    left: int
    end: Lsn | None = None  # that timeline had WAL at least until there


@dataclass(frozen=True, slots=True)
class History:
    """A timeline with its ancestors."""

    timeline: int
    forks: tuple[Fork, ...] = ()  # the end of each ancestor, the oldest first
    restore: Restore | None = None  # that began this timeline
    writer: str = ORIGINAL  # see writer.sh

    @classmethod
    def parse(cls, timeline: int, lines: Sequence[str]) -> Self | None:
        """Read a history file; None if it is damaged, or only holds the place of another node's timeline.

        After a recovery along a timeline to a position before it began, the file has ends that were never reached.

        >>> History.parse(3, ["1 0/5000000 promoted", "2 0/3000000 restored"]).forks
        (Fork(timeline=1, at=Lsn(position=50331648)),)
        """
        entries = [_ENTRY.fullmatch(line.strip()) for line in lines if line.strip() and not line.startswith("#")]
        if not entries or not all(entries):
            return None
        forks: list[Fork] = []
        notes = []
        for entry in filter(None, entries):
            fork = Fork(timeline=int(entry[1]), at=Lsn.parse(entry[2]))
            while forks and forks[-1].at >= fork.at:
                fork = Fork(timeline=forks.pop().timeline, at=fork.at)
            forks.append(fork)
            notes.append(_NOTE.fullmatch(entry[3] or ""))
        own = notes[-1] and Restore(
            datetime.fromtimestamp(float(notes[-1][1]), UTC), int(notes[-1][2]), Lsn.parse(notes[-1][3])
        )
        return cls(timeline, tuple(forks), own, next((note[4] for note in reversed(notes) if note), ORIGINAL))

    def end_of(self, timeline: int) -> Lsn | None:
        """Where this history leaves an ancestor."""
        return next((fork.at for fork in self.forks if fork.timeline == timeline), None)

    def has(self, timeline: int, lsn: Lsn) -> bool:
        """Whether the WAL of that timeline up to that position is part of this history."""
        end = self.end_of(timeline)
        return timeline == self.timeline or (end is not None and lsn <= end)

    def timeline_at(self, lsn: Lsn) -> int:
        """The timeline of the record that begins there."""
        return next((fork.timeline for fork in self.forks if lsn < fork.at), self.timeline)

    def timeline_of(self, number: int, size: int) -> int:
        """The timeline in whose file a segment is read: the newest one that began before the segment's end."""
        return self.timeline_at(Lsn((number + 1) * size - 1))


def note(before: History, end: Lsn, writer: str) -> str:
    """What a restore writes into the history file of its timeline; the script puts the time in front.

    Args:
        before: the history that it leaves.
        end: until where that has WAL, at least.
        writer: the name of the restored cluster.
    """
    return f"left={before.timeline} end={end} writer={writer} after={before.writer}"
