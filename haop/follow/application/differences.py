"""Compares a place with the source, and decides for each file that differs what becomes of the follower's version."""

import os
import stat
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from haop.follow.application import compose_files, rsync
from haop.follow.application.local_files import LocalFiles
from haop.follow.application.rsync import Entry
from haop.follow.application.store import Manifest

_LEFT_OVER = "left over: "  # before the version of a file that the application wrote here, and the source never had


class Fate(Enum):
    DROPPED = auto()  # there is none, or it has nothing that would be lost
    KEPT = auto()  # for some days: the source had it
    SET_ASIDE = auto()  # until the operator deletes it: the source may never have had it
    STAYS = auto()  # it was made on this machine


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What tells, in the first round, where a version comes from."""

    shared_until: float = 0  # the other machine had each file that has not changed here since
    differing: frozenset[str] = frozenset()  # but for these
    # The application has written here. Its files must fit the database, which is the other machine's.
    source_wins: bool = False

    def was_shared(self, path: str, local: LocalFiles, deleted: Container[str]) -> bool:
        """A folder that is moved into the place gets a new time, but its files do not."""
        found = (local.status(each) for each in (path, *folders_of(path)) if each == path or each in deleted)
        return path not in self.differing and all(each and each.st_ctime < self.shared_until for each in found)


@dataclass(frozen=True, slots=True)
class Change:
    entry: Entry
    fate: Fate
    present_version: str | None
    present_size: int = 0


@dataclass(slots=True)
class Differences:
    changes: list[Change] = field(default_factory=list)
    edited: list[str] = field(default_factory=list)
    added: list[str] = field(default_factory=list)
    files: int = 0  # of the source
    bytes: int = 0
    has_other_attributes: bool = False  # the place itself
    is_emptied: bool = False


def find(
    client: rsync.Client, local: LocalFiles, manifest: Manifest, history: History, note: Callable[[int], None]
) -> Differences:
    """Also enters the files that are the same into the manifest, whoever has copied them."""
    found, entries = Differences(), []

    def read(entry: Entry) -> None:
        if entry.path == ".":
            found.has_other_attributes = not entry.is_same
            return
        if not (entry.is_deleted or entry.is_folder):
            found.files += 1
            found.bytes += entry.size
            note(found.files)
        if not entry.is_same:
            local.require_inside(entry.path)
            entries.append(entry)
        elif local.may_have_lines(entry.path, entry.size):
            manifest.put(entry.path, local.version(entry.path))
        else:
            manifest.put(entry.path, entry.version)

    client.compare(local.folder, read)
    first = None if manifest.is_complete else history
    deleted = {entry.path for entry in entries if entry.is_deleted}
    changes = [change for entry in entries if (change := _change(entry, local, manifest, first, deleted))]
    if first and first.source_wins:
        for change in changes:
            if change.fate is Fate.STAYS:
                manifest.put(change.entry.path, f"{_LEFT_OVER}{change.present_version}")
    if not found.files and any(each.fate is not Fate.DROPPED for each in changes):
        return Differences(is_emptied=True)
    _sort(_without_equal(changes, client, local), found)
    # The advice for an edit is to delete it, and such a folder may have the database in it.
    found.edited = [path for path in found.edited if not local.surrounds_skipped(path)]
    return found


def _change(
    entry: Entry, local: LocalFiles, manifest: Manifest, first: History | None, deleted: Container[str]
) -> Change | None:
    present = local.status(entry.path)
    if entry.is_deleted and (not present or entry.path == local.lines_file):
        return None
    version = local.version(entry.path)
    dropped = Change(entry, Fate.DROPPED, version)
    if not present or entry.has_same_content:
        return dropped
    if entry.is_blocked:
        return replace(dropped, fate=Fate.STAYS)
    recorded = manifest.version(entry.path)
    is_known = recorded == version or (first and first.was_shared(entry.path, local, deleted))
    if not (stat.S_ISREG(present.st_mode) or stat.S_ISLNK(present.st_mode)):
        return dropped if is_known or not entry.is_deleted else None
    if compose_files.only_lines(local.text(entry.path) or b""):
        return None if entry.is_deleted else dropped
    if is_known:
        fate = Fate.KEPT
    elif recorded == f"{_LEFT_OVER}{version}" and not entry.is_deleted:  # the database may reuse a lost upload's number
        fate = Fate.SET_ASIDE
    else:
        fate = _fate_of_unknown(entry, present, first)
    return Change(entry, fate, version, present.st_size)


def _fate_of_unknown(entry: Entry, present: os.stat_result, first: History | None) -> Fate:
    if not first or entry.is_deleted:
        return Fate.STAYS
    # A link in place of a folder leads to another disk, and is no older copy of that folder.
    is_edited = entry.is_folder or entry.path in first.differing or rsync.modified(present) >= entry.modified
    return Fate.STAYS if is_edited and not first.source_wins else Fate.SET_ASIDE


def _without_equal(changes: list[Change], client: rsync.Client, local: LocalFiles) -> list[Change]:
    """A checkout or a deployment on both machines gives a file another time, and is no edit."""
    unknown = [each for each in changes if each.fate in {Fate.STAYS, Fate.SET_ASIDE} and not each.entry.is_deleted]
    unknown = [each for each in unknown if not each.entry.is_blocked]
    of_same_size = [each.entry.path for each in unknown if each.entry.size == each.present_size]
    equal = client.with_same_content(of_same_size, local.folder)
    with_lines = [each.entry.path for each in unknown if local.may_have_lines(each.entry.path, each.entry.size)]
    with client.staged(with_lines) as staged:
        for path, file in staged.items():
            if compose_files.version(file.read_bytes()) == local.version(path):
                equal.add(path)
    return [replace(each, fate=Fate.DROPPED) if each.entry.path in equal else each for each in changes]


def _sort(changes: list[Change], found: Differences) -> None:
    """A file that stays also keeps the source's folder of that name out, and a file in place of its own folder."""
    staying = {each.entry.path for each in changes if each.fate is Fate.STAYS}
    their_folders = {folder for path in staying for folder in folders_of(path)}
    for change in changes:
        entry = change.entry
        if entry.path in staying:
            (found.added if entry.is_deleted else found.edited).append(entry.path)
        elif staying.isdisjoint(folders_of(entry.path)) and (entry.is_folder or entry.path not in their_folders):
            found.changes.append(change)


def folders_of(path: str) -> Iterator[str]:
    while path := path.rpartition("/")[0]:
        yield path
