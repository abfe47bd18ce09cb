"""Finds files whose content differs although size and time are the same.

Linux changes a file's time at the first write to a mapped page, and not again until it has written that page to disk.
So each file is compared once more when its time is some minutes old. A hand-over's last round cannot wait for that.
"""

from haop.follow.application import rsync
from haop.follow.application.rsync import Entry
from haop.follow.application.store import DAY_SECONDS, Fact, Manifest

_WRITEBACK_SECONDS = 300
# The last round compares all of so small a mount, because a program may also set a file's time back.
_SMALL_BYTES, _SMALL_FILES = 2**26, 2000


class Suspects:
    """Collects the files of one round that need a checksum. `now` is the source's time."""

    def __init__(self, manifest: Manifest, now: float, *, is_last: bool) -> None:
        self._manifest, self._is_last = manifest, is_last
        self._settled = now // 60 * 60 - _WRITEBACK_SECONDS
        since = min(manifest.fact(Fact.COMPARED_UNTIL) or now - DAY_SECONDS, self._settled)
        self._since, self._until = rsync.listed_time(since), rsync.listed_time(self._settled)
        self._recent: list[Entry] = []
        self._others: list[Entry] = []

    def consider(self, entry: Entry) -> None:
        """Take note of a file that has the same size and time on both machines."""
        if self._since <= entry.modified and (self._is_last or entry.modified < self._until):
            self._recent.append(entry)
        elif self._is_last and len(self._others) <= _SMALL_FILES:
            self._others.append(entry)

    def entries(self) -> list[Entry]:
        is_small = len(self._others) <= _SMALL_FILES and sum(each.size for each in self._others) <= _SMALL_BYTES
        return self._recent + (self._others if is_small else [])

    def record_success(self) -> None:
        """Record that the round has replaced every file that differed."""
        self._manifest.set_fact(Fact.COMPARED_UNTIL, self._settled)
