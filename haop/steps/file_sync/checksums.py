"""Finds files whose content differs although size and time are the same.

Linux changes a file's time at the first write to a mapped page, and not again until it has written that page to disk.
So each file is compared once more when its time is some minutes old. A hand-over's last sync cannot wait for that.

A program may also set a file's time back. So each file is compared once a day, at a time that its path decides.
"""

import heapq
import os
import zlib

from haop.steps.file_sync import rsync
from haop.steps.file_sync.rsync import Entry
from haop.steps.file_sync.store import DAY_SECONDS, Fact, Manifest

_WRITEBACK_SECONDS = 300
_TURN_SECONDS = 3600  # After a longer pause, the files whose turn has passed wait, so that new files do not.
# The last sync compares so many of the smallest other files, because a program may also set a file's time back.
_SMALL_BYTES, _SMALL_FILES = 2**26, 2000


class ChecksumCandidates:
    """Collects the files of one sync that need a checksum. `now` is the source's time."""

    def __init__(self, manifest: Manifest, now: float, *, is_last: bool) -> None:
        self._manifest, self._is_last = manifest, is_last
        self._settled = now // 60 * 60 - _WRITEBACK_SECONDS
        since = min(manifest.fact(Fact.COMPARED_UNTIL) or now - DAY_SECONDS, self._settled)
        self._since, self._until = rsync.listed_time(since), rsync.listed_time(self._settled)
        self._turn_seconds = 0 if is_last else min(self._settled - since, _TURN_SECONDS)
        self._recent: list[Entry] = []
        self._smallest: list[tuple[int, Entry]] = []  # a heap, with the largest first
        self._bytes = 0

    def consider(self, entry: Entry) -> None:
        """Collect a file for a comparison by checksum if it was modified recently, or if its daily turn has come.

        The caller passes files with the same size and time on both machines. The last sync before a promotion also
        collects the smallest other files.
        """
        is_recent = self._since <= entry.modified and (self._is_last or entry.modified < self._until)
        if is_recent or (self._settled - zlib.crc32(os.fsencode(entry.path))) % DAY_SECONDS < self._turn_seconds:
            self._recent.append(entry)
        elif self._is_last:
            heapq.heappush(self._smallest, (-entry.size, entry))
            self._bytes += entry.size
            while self._bytes > _SMALL_BYTES or len(self._smallest) > _SMALL_FILES:
                self._bytes -= heapq.heappop(self._smallest)[1].size

    def entries(self) -> list[Entry]:
        """Return the collected files, whose checksums must be compared."""
        return self._recent + [entry for _, entry in self._smallest]

    def record_success(self) -> None:
        """Record that the sync has replaced every file that differed."""
        self._manifest.set_fact(Fact.COMPARED_UNTIL, self._settled)
