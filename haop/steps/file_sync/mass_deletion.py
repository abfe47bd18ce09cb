"""Holds back the deletion of most of a mount's files: a disk that is not mounted looks the same, as does a mistake."""

import re
import time
import zlib
from collections.abc import Collection, Container, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from haop.steps.file_sync.changes import Change, Fate
from haop.steps.file_sync.local_files import LocalFiles
from haop.steps.file_sync.store import DAY_SECONDS, Fact, Manifest
from haop.steps.file_sync.synced_mounts import KEPT_DAYS

_FEW_FILES = 10  # programs rotate fewer than this all the time, as Redis does with two of its three
_CACHE_SECONDS = KEPT_DAYS * DAY_SECONDS  # the greatest age of a cache's files, and the longest time between clearings
_GIT_OBJECT = re.compile(r"(.*\.git)/objects/[0-9a-f]{2}/[0-9a-f]{38,}")


class Deletions:
    """The deletions of one sync in one mount. `filters` are the options that leave files out of the file sync."""

    def __init__(self, local: LocalFiles, manifest: Manifest, filters: Sequence[str]) -> None:
        self._local, self._manifest, self._now = local, manifest, time.time()
        self._filters = zlib.crc32(ascii(filters).encode())

    def hold_back(self, changes: Sequence[Change], source_files: int, acknowledged: Container[float]) -> list[Change]:
        """Return the changes, with `Fate.HELD` for the files of a mass deletion that awaits `haop acknowledge`.

        The held paths are stored in the manifest. `acknowledged` has the start times of the accepted holds.
        """
        manifest, deleted = self._manifest, self._deleted(changes)
        earlier = manifest.held()
        held = earlier & deleted.keys()
        changes = [_set_aside_if_replaced(each) if each.entry.path in earlier else each for each in changes]
        further = {path: modified for path, modified in deleted.items() if path not in held}
        arriving = sum(1 for each in changes if not (each.present_version or each.entry.is_folder))
        moved = sum(map(_is_deletion, changes)) - len(deleted)
        remaining = source_files - arriving + moved
        released = held if manifest.fact(Fact.HELD_AT) in acknowledged else set()
        if released:
            self._release([deleted[path] for path in released])
        lost = self._update_peak(remaining + len(further)) - remaining
        if further and is_mass_deletion(lost, remaining):
            if self._is_cache(further.values()):
                self._record_clearing()
            else:
                if held == released:
                    manifest.set_fact(Fact.HELD_AT, self._now)
                    changes = [*map(_set_aside_if_replaced, changes)]
                held, released = (held - released) | further.keys(), set()
        if moved > arriving:  # git has packed many files into one
            manifest.set_fact(Fact.PEAK_FILES, 0)
        manifest.hold(held)  # with the released files, in case this sync fails before it deletes them
        waiting = held - released
        return [replace(each, fate=Fate.HELD) if each.entry.path in waiting else each for each in changes]

    @property
    def was_cleared(self) -> bool:
        """Whether the follower has carried out a mass deletion so recently that it still has copies of the files."""
        return self._now - self._manifest.fact(Fact.CLEARED_AT) < _CACHE_SECONDS

    def _deleted(self, changes: Sequence[Change]) -> dict[str, float]:
        """Return the modification time of each deleted file, without files that were moved, or packed by git."""
        if not (deletions := {each.entry.path: each for each in changes if _is_deletion(each)}):
            return {}
        new = {(_name(each), each.entry.version) for each in changes if not each.present_version}
        packed = {
            found[0] for found in map(_GIT_OBJECT.fullmatch, deletions) if found and f"{found[1]}/HEAD" not in deletions
        }
        paths = (path for path, each in deletions.items() if (_name(each), each.present_version) not in new)
        return {path: status.st_mtime for path in paths if path not in packed and (status := self._local.status(path))}

    def _update_peak(self, files: int) -> int:
        """Update and return the mount's highest recent number of files: `rm -r` of a large folder takes many syncs."""
        manifest = self._manifest
        is_outdated = (
            self._now - manifest.fact(Fact.PEAK_AT) > DAY_SECONDS or manifest.fact(Fact.FILTERS) != self._filters
        )
        if is_outdated or files >= manifest.fact(Fact.PEAK_FILES):
            manifest.set_fact(Fact.PEAK_FILES, files)
            manifest.set_fact(Fact.PEAK_AT, self._now // 3600 * 3600)  # so that an idle sync writes nothing
            manifest.set_fact(Fact.FILTERS, self._filters)
        return int(manifest.fact(Fact.PEAK_FILES))

    def _release(self, modified: Collection[float]) -> None:
        """Record an acknowledged mass deletion of files with these modification times.

        Only the deletion of young files shows that the mount is a cache.
        """
        is_cache = _are_newer(modified, self._manifest.fact(Fact.HELD_AT) - _CACHE_SECONDS)
        self._manifest.set_fact(Fact.CACHE_SINCE, min(self._now, max(modified)) if is_cache else 0)
        self._record_clearing()

    def _is_cache(self, modified: Collection[float]) -> bool:
        since = self._manifest.fact(Fact.CACHE_SINCE)
        return bool(since) and self.was_cleared and _are_newer(modified, max(since, self._now - _CACHE_SECONDS))

    def _record_clearing(self) -> None:
        self._manifest.set_fact(Fact.CLEARED_AT, self._now)
        self._manifest.set_fact(Fact.PEAK_FILES, 0)


def is_mass_deletion(lost: int, remaining: int) -> bool:
    """Return whether a mount has lost so many files that the operator must be asked.

    >>> [is_mass_deletion(*each) for each in ((200, 199), (200, 200), (9, 1), (2, 0), (1, 0))]
    [True, False, False, True, False]
    """
    return lost > remaining and lost >= (_FEW_FILES if remaining else 2)


def _are_newer(modified: Collection[float], moment: float) -> bool:
    """Return whether all but a few of these times are later than the moment."""
    return sum(each <= moment for each in modified) < min(_FEW_FILES, len(modified) / 2)


def _set_aside_if_replaced(change: Change) -> Change:
    """Return the change, with `Fate.SET_ASIDE` if it replaces a file that would be kept only for some days.

    In an emptied mount the application creates its files anew, so a replaced file is lost, too.
    """
    is_put_back = change.entry.size == change.present_size and not change.is_database
    is_replaced = change.fate is Fate.KEPT and not (change.entry.is_deleted or is_put_back)
    return replace(change, fate=Fate.SET_ASIDE) if is_replaced else change


def _is_deletion(change: Change) -> bool:
    return change.entry.is_deleted and change.fate is Fate.KEPT


def _name(change: Change) -> str:
    return PurePosixPath(change.entry.path).name
