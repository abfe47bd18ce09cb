"""Compares a mount with the source, and decides for each file that differs what becomes of the follower's version."""

import os
import stat
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import repeat

from haop.steps.file_sync import compose_files, mass_deletion, rsync, sqlite_files
from haop.steps.file_sync.changes import Change, Fate, batches, parent_folders
from haop.steps.file_sync.checksums import ChecksumCandidates
from haop.steps.file_sync.local_files import LocalFiles
from haop.steps.file_sync.protocol import HEARTBEAT_SECONDS
from haop.steps.file_sync.rsync import Entry
from haop.steps.file_sync.store import Fact, Manifest
from haop.system.waiting import repeat_in_background

_BATCH_BYTES, _BATCH_FILES = 2**28, 5000  # of checksums: the time limit of a batch must still notice a lost source
_LEFT_OVER = "left over: "  # before the version of a file that the application wrote here, and the source never had


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What the first sync of a mount knows about the origin of this machine's files."""

    shared_until: float = 0  # the other machine had each file that has not changed here since
    differing: frozenset[str] | None = frozenset()  # but for these; None: any file may be among them
    # The application has written here. Its files must fit the database, which is the other machine's.
    source_wins: bool = False

    def was_shared(self, path: str, local: LocalFiles, deleted: Container[str]) -> bool:
        """Return whether the other machine once had this machine's version of a file.

        A folder that is moved into the mount gets a new time, but its files do not.
        """
        found = (local.status(each) for each in (path, *parent_folders(path)) if each == path or each in deleted)
        return not self.may_differ(path) and all(each and each.st_ctime < self.shared_until for each in found)

    def may_differ(self, path: str) -> bool:
        """Return whether the other machine may have had a version of its own in place of this machine's."""
        return self.differing is None or path in self.differing


@dataclass(slots=True)
class Differences:
    """The result of comparing one mount with the source."""

    changes: list[Change] = field(default_factory=list)
    edited: list[str] = field(default_factory=list)
    added: list[str] = field(default_factory=list)
    files: int = 0  # of the source
    bytes: int = 0
    has_other_attributes: bool = False  # the mount itself
    is_emptied: bool = False
    held: int = 0  # files whose deletion waits for the operator
    held_at: float = 0
    was_cleared: bool = False


@dataclass(frozen=True, slots=True)
class Comparison:
    """Compares one mount in one sync. `note` gets the progress."""

    client: rsync.Client
    local: LocalFiles
    manifest: Manifest
    note: Callable[[str], None]

    def run(self, history: History, suspects: ChecksumCandidates, acknowledged: Container[float]) -> Differences:
        """Return the differences from the source, and record each identical file in the manifest."""
        found, local, manifest = Differences(), self.local, self.manifest
        entries = self._list_differing(found, suspects)
        if not found.files and local.is_compose_folder and any(map(local.is_file, entries)):
            return Differences(is_emptied=True)
        entries |= {each.path: each for each in self._by_checksum(suspects.entries()) if each.has_other_checksum}
        changes = self._drop_false_edits(self._decide_fates([*entries.values()], history))
        deletions = mass_deletion.Deletions(local, manifest, self.client.options)
        changes = deletions.hold_back(
            sqlite_files.group_with_journals(changes, local, manifest), found.files, acknowledged
        )
        found.was_cleared = deletions.was_cleared
        found.held, found.held_at = sum(each.fate is Fate.HELD for each in changes), manifest.fact(Fact.HELD_AT)
        _classify(changes, found)
        may_be_empty = found.was_cleared and not found.held
        if not (found.files or may_be_empty) and any(each.fate is not Fate.DROPPED for each in changes):
            found.changes, found.has_other_attributes, found.is_emptied = [], False, True
        # The advice for an edit is to delete it, and such a folder may have the database in it.
        found.edited = [path for path in found.edited if not local.contains_skipped(path)]
        return found

    def _list_differing(self, found: Differences, suspects: ChecksumCandidates) -> dict[str, Entry]:
        """Return the entries that differ, by path; count the source's files, and record the identical ones."""
        entries, local = {}, self.local

        def read(entry: Entry) -> None:
            if entry.path == ".":
                found.has_other_attributes = not entry.is_same
                return
            if not (entry.is_deleted or entry.is_folder):
                found.files += 1
                found.bytes += entry.size
                if found.files % 1000 == 0:
                    self.note(f"compared {found.files} files")
            if entry.is_file and entry.has_same_content:
                suspects.consider(entry)
            if not entry.is_same:
                local.require_inside(entry.path)
                entries[entry.path] = entry
            elif local.may_have_override(entry.path, entry.size):
                self.manifest.put(entry.path, local.version(entry.path))
            else:
                self.manifest.put(entry.path, entry.version)

        self.client.compare(local.folder, read)
        return entries

    def _by_checksum(self, files: Sequence[Entry]) -> Iterator[Entry]:
        with repeat_in_background(
            lambda: self.note("comparing checksums"), repeat(HEARTBEAT_SECONDS), name="checksums"
        ):
            for batch in batches(files, lambda each: each.size, _BATCH_BYTES, _BATCH_FILES):
                for entry in self.client.compare_checksums(batch, self.local.folder):
                    self.local.require_inside(entry.path)
                    yield entry

    def _decide_fates(self, entries: Sequence[Entry], history: History) -> list[Change]:
        """Return a change with its fate for each entry that needs one; a first sync records the local versions."""
        first_sync = None if self.manifest.is_complete else history
        deleted = {entry.path for entry in entries if entry.is_deleted}
        changes = [
            change
            for entry in entries
            if (change := _change_for(entry, self.local, self.manifest, first_sync, deleted))
        ]
        for change in changes if first_sync else ():
            if change.fate is Fate.KEPT:  # a later sync may have to make this change
                self.manifest.put(change.entry.path, change.present_version)
            elif change.fate is not Fate.DROPPED and (history.source_wins or change.fate is Fate.SET_ASIDE):
                self.manifest.put(change.entry.path, f"{_LEFT_OVER}{change.present_version}")
        return changes

    def _drop_false_edits(self, changes: list[Change]) -> list[Change]:
        """Return the changes, with `Fate.DROPPED` for files that seemed edited but have the source's content.

        A checkout or a deployment on both machines gives a file another time, and is no edit.
        """
        unknown = [each for each in changes if each.fate in {Fate.STAYS, Fate.SET_ASIDE} and not each.entry.is_deleted]
        unknown = [each for each in unknown if not each.entry.is_blocked]
        of_same_size = [each.entry for each in unknown if each.entry.size == each.present_size]
        equal = {entry.path for entry in self._by_checksum(of_same_size) if entry.has_same_content}
        entries = (each.entry for each in unknown)
        with self.client.staged(
            [each.path for each in entries if self.local.may_have_override(each.path, each.size)]
        ) as staged:
            for path, file in staged.items():
                if compose_files.content_hash(file.read_bytes()) == self.local.version(path):
                    equal.add(path)
        return [replace(each, fate=Fate.DROPPED) if each.entry.path in equal else each for each in changes]


def _change_for(
    entry: Entry, local: LocalFiles, manifest: Manifest, first_sync: History | None, deleted: Container[str]
) -> Change | None:
    present = local.status(entry.path)
    if entry.is_deleted and (not present or entry.path == local.override_file):
        return None
    version = local.version(entry.path)
    dropped = Change(entry, Fate.DROPPED, version)
    if not present or entry.has_same_content:
        return dropped
    if entry.is_blocked:
        return replace(dropped, fate=Fate.STAYS)
    recorded = manifest.version(entry.path)
    is_known = recorded == version or (first_sync and first_sync.was_shared(entry.path, local, deleted))
    if not (stat.S_ISREG(present.st_mode) or stat.S_ISLNK(present.st_mode)):
        return dropped if is_known or not entry.is_deleted else None
    if compose_files.has_only_override(local.text(entry.path) or b""):
        return None if entry.is_deleted else dropped
    if is_known:
        fate = Fate.KEPT
    elif recorded == f"{_LEFT_OVER}{version}" and not entry.is_deleted:  # the database may reuse a lost upload's number
        fate = Fate.SET_ASIDE
    else:
        fate = _fate_of_unknown(entry, present, first_sync)
    return Change(entry, fate, version, present.st_size, has_shrunk=entry.size < present.st_size / 2)


def _fate_of_unknown(entry: Entry, present: os.stat_result, first_sync: History | None) -> Fate:
    if not first_sync or entry.is_deleted:
        return Fate.STAYS
    # A link in place of a folder leads to another disk, and is no older copy of that folder.
    is_edited = entry.is_folder or first_sync.may_differ(entry.path) or rsync.modified(present) >= entry.modified
    return Fate.STAYS if is_edited and not first_sync.source_wins else Fate.SET_ASIDE


def _classify(changes: list[Change], found: Differences) -> None:
    """Add each change to `found` as a local edit, a local addition, or a change to apply.

    A file that stays also keeps the source's folder of that name out, and a file in place of its own folder.
    """
    staying = {each.entry.path for each in changes if each.fate in {Fate.STAYS, Fate.HELD}}
    their_folders = {folder for path in staying for folder in parent_folders(path)}
    for change in changes:
        entry = change.entry
        if change.fate is Fate.HELD:
            continue
        if entry.path in staying:
            (found.added if entry.is_deleted else found.edited).append(entry.path)
        elif staying.isdisjoint(parent_folders(entry.path)) and (entry.is_folder or entry.path not in their_folders):
            found.changes.append(change)
