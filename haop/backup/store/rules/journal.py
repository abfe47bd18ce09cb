"""The journal of a lineage says who writes to it, and holds the WAL of the segment that is not complete yet.

An entry is the object `journal/BATCH/NUMBER-TIME-TOKEN-ROLE`. If its name goes on with `-SEGMENT-OFFSET.gz`, it is a
piece: the bytes of that segment from OFFSET on. BATCH is the time at which the folder was begun. Each batch begins its
segment at offset 0, so that only the newest batch is ever read, and one request lists it. Times are seconds since 1970.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple, Self

BATCH_SIZE = 360
_ENTRY = re.compile(r"(\d{6})-(\d{10})-([0-9a-f]{8})-(production|rehearsal|provisional)(?:-([0-9A-F]{24})-(\d+)\.gz$)?")
_FEW_ENTRIES = 3


class Entry(NamedTuple):
    batch: int
    number: int
    written_at: int
    token: str
    role: str
    segment: str = ""  # Only a piece has one.
    offset: int = 0

    @classmethod
    def parse(cls, batch: int, name: str) -> Self | None:
        """Parse the name of an object in a batch's folder; None if it is no entry."""
        if not (match := _ENTRY.match(name)):
            return None
        return cls(batch, int(match[1]), int(match[2]), match[3], match[4], match[5] or "", int(match[6] or 0))

    @property
    def path(self) -> str:
        piece = f"-{self.segment}-{self.offset}.gz" if self.segment else ""
        return f"{folder_of(self.batch)}/{self.number:06d}-{self.written_at:010d}-{self.token}-{self.role}{piece}"


class End(NamedTuple):
    """Where a journal goes on."""

    batch: int = 0  # 0: there is no journal
    entries: int = 0
    token: str = ""  # of the last entry
    lacks_entries: bool = False
    lacks_own_last: bool = False  # The last entry that this cluster has written is gone.

    @property
    def is_full(self) -> bool:
        return self.entries >= BATCH_SIZE

    @property
    def settled_batch(self) -> int:
        """The batch, if no newer one can exist before it is full; else 0. Two writers may have begun a batch each."""
        return self.batch if self.entries >= _FEW_ENTRIES else 0


def folder_of(batch: int) -> str:
    return f"journal/{batch:010d}"


def batches(folders: Sequence[str]) -> list[int]:
    """Return the batches among the names that rclone lists in `journal/`, the newest first."""
    return sorted((int(name[:-1]) for name in folders if re.fullmatch(r"\d{10}/", name)), reverse=True)


def has_room(entries: Sequence[Entry]) -> bool:
    """Return whether a batch has entries and is not full, so that no writer has had a reason to begin another."""
    return bool(entries) and entries[-1].number < BATCH_SIZE


def end_of(entries: Sequence[Entry], written: tuple[int, int]) -> End:
    """Judge the newest batch. `written` has the batch and the number of this cluster's last entry, or zeros."""
    if not entries:
        return End(lacks_entries=any(written), lacks_own_last=any(written))
    last = entries[-1]
    lacks_own_last = written > (last.batch, last.number)  # Another writer only adds entries.
    if last.number < BATCH_SIZE and (lacks_own_last or len(entries) < last.number):
        # The next entry ends the batch, and the next batch has the whole segment.
        return End(last.batch, BATCH_SIZE - 1, last.token, lacks_entries=True, lacks_own_last=lacks_own_last)
    return End(last.batch, last.number, last.token, lacks_entries=lacks_own_last, lacks_own_last=lacks_own_last)


def next_batch(batch: int, now: int) -> int:
    """Return the name of a new batch. It sorts last even if the clock was set back."""
    return max(batch + 1, now)


def written_end(record: str, lineage: str) -> tuple[int, int]:
    """Parse `offsite.entry` into the batch and the number of this cluster's last entry in a lineage, or zeros."""
    match = re.match(rf"{re.escape(lineage)} (\d{{1,10}}) (\d{{1,10}})\b", record)
    return (int(match[1]), int(match[2])) if match else (0, 0)
