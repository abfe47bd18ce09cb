"""Holds back the deletion of most of a mount's files: a disk that is not mounted looks the same, as does a mistake."""

import time
from collections.abc import Container, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from haop.follow.application.changes import Change, Fate
from haop.follow.application.local_files import LocalFiles
from haop.follow.application.places import KEPT_DAYS
from haop.follow.application.store import DAY_SECONDS, Fact, Manifest

_FEW_FILES = 10  # programs rotate fewer than this all the time, as Redis does with two of its three


def hold_back(
    changes: Sequence[Change], source_files: int, local: LocalFiles, manifest: Manifest, acknowledged: Container[float]
) -> list[Change]:
    """Return the changes, with `Fate.HELD` for each deletion that must wait. `acknowledged` has times of such holds."""
    now, deleted = time.time(), _deleted(changes, local)
    held = manifest.held() & deleted.keys()
    further = {path: modified for path, modified in deleted.items() if path not in held}
    arriving = sum(1 for each in changes if not (each.present_version or each.entry.is_folder))
    moved = sum(map(_is_deletion, changes)) - len(deleted)
    remaining = source_files - arriving + moved
    released: set[str] = set()
    if held and manifest.fact(Fact.HELD_AT) in acknowledged:
        manifest.set_fact(Fact.CLEARED_UNTIL, min(now, max(deleted[path] for path in held)))
        manifest.set_fact(Fact.PEAK_FILES, 0)
        released = held
    lost = _peak(manifest, remaining + len(further), now) - remaining
    if further and is_most(lost, remaining):
        if _is_cache([*further.values()], manifest.fact(Fact.CLEARED_UNTIL), now):
            manifest.set_fact(Fact.PEAK_FILES, 0)
        else:
            if released or not held:
                manifest.set_fact(Fact.HELD_AT, now)
            held, released = (held - released) | further.keys(), set()
    manifest.hold(held)  # with the released files, in case this round fails before it deletes them
    waiting = held - released
    return [replace(each, fate=Fate.HELD) if each.entry.path in waiting else each for each in changes]


def is_most(lost: int, remaining: int) -> bool:
    """Whether a mount has lost so many files that the operator must be asked.

    >>> [is_most(*each) for each in ((200, 199), (200, 200), (9, 1), (2, 0), (1, 0))]
    [True, False, False, True, False]
    """
    return lost > remaining and lost >= (_FEW_FILES if remaining else 2)


def _deleted(changes: Sequence[Change], local: LocalFiles) -> dict[str, float]:
    """The deleted files with their times of modification. A file that arrives in another folder was only moved."""
    if not (deletions := [*filter(_is_deletion, changes)]):
        return {}
    new = {(_name(each), each.entry.version) for each in changes if not each.present_version}
    paths = (each.entry.path for each in deletions if (_name(each), each.present_version) not in new)
    return {path: found.st_mtime for path in paths if (found := local.status(path))}


def _is_deletion(change: Change) -> bool:
    return change.entry.is_deleted and change.fate is Fate.KEPT


def _name(change: Change) -> str:
    return PurePosixPath(change.entry.path).name


def _peak(manifest: Manifest, files: int, now: float) -> int:
    """The most files that the mount had lately: `rm -r` of a large folder takes many rounds."""
    if files >= manifest.fact(Fact.PEAK_FILES) or now - manifest.fact(Fact.PEAK_AT) > DAY_SECONDS:
        manifest.set_fact(Fact.PEAK_FILES, files)
        manifest.set_fact(Fact.PEAK_AT, now // 3600 * 3600)  # so that an idle round writes nothing
    return int(manifest.fact(Fact.PEAK_FILES))


def _is_cache(modified: Sequence[float], cleared_until: float, now: float) -> bool:
    """Whether a mount whose clearing was acknowledged loses only young files that were written since."""
    older = sum(each <= max(cleared_until, now - KEPT_DAYS * DAY_SECONDS) for each in modified)
    return bool(cleared_until) and older < min(_FEW_FILES, len(modified) / 2)
