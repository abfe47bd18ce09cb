"""Decides what becomes of this machine's version of a file that differs from the source's.

A version that the source once had may be replaced, and is kept for some days. Any other version was made on this
machine, and is never deleted. The manifest tells the two apart; before it is complete, the `History` has to.
"""

import os
import stat
from collections.abc import Container, Sequence
from dataclasses import dataclass

from haop.steps.file_sync import compose_files, rsync
from haop.steps.file_sync.changes import Change, Fate, parent_folders
from haop.steps.file_sync.local_files import LocalFiles
from haop.steps.file_sync.rsync import Entry
from haop.steps.file_sync.store import Manifest

# In the manifest this precedes the version of a file that the application wrote here, and that the source never had.
_LEFT_OVER = "left over: "


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What the first sync of a mount knows about the origin of this machine's files."""

    last_synced_at: float = 0  # Files unchanged since this time also existed on the other machine.
    conflicting_paths: frozenset[str] | None = frozenset()  # These are exceptions to that rule; None if unknown.
    # The application has written here, but its files must fit the database, which is now the other machine's.
    source_wins: bool = False

    def may_conflict(self, path: str) -> bool:
        """Return whether the other machine may have had a version of its own in place of this machine's."""
        return self.conflicting_paths is None or path in self.conflicting_paths


def decide(entries: Sequence[Entry], local: LocalFiles, manifest: Manifest, history: History) -> list[Change]:
    """Return a change with its fate for each entry that needs one. A first sync records what it has concluded."""
    first_sync = None if manifest.is_complete else history
    judge = _Judge(local, manifest, first_sync, deleted={entry.path for entry in entries if entry.is_deleted})
    changes = [change for entry in entries if (change := judge.change_for(entry))]
    if first_sync:
        _record_origins(changes, manifest, first_sync)
    return changes


@dataclass(frozen=True, slots=True)
class _Judge:
    local: LocalFiles
    manifest: Manifest
    first_sync: History | None  # None once the manifest is complete.
    deleted: Container[str]  # The paths that the source lacks.

    def change_for(self, entry: Entry) -> Change | None:
        """Return the change of one path; None if the sync leaves the path alone without a report."""
        present = self.local.status(entry.path)
        if entry.is_deleted and (not present or entry.path == self.local.override_file):
            return None
        version = self.local.version(entry.path)
        if not present or entry.has_same_content:
            return Change(entry, Fate.DROPPED, version)
        if entry.is_blocked:
            return Change(entry, Fate.STAYS, version)
        source_had_it = self._source_had(entry.path, version)
        if not (stat.S_ISREG(present.st_mode) or stat.S_ISLNK(present.st_mode)):
            # A folder, socket or pipe has no content to keep. One that only this machine has is not deleted.
            return None if entry.is_deleted and not source_had_it else Change(entry, Fate.DROPPED, version)
        if compose_files.has_only_override(self.local.text(entry.path) or b""):
            return None if entry.is_deleted else Change(entry, Fate.DROPPED, version)
        fate = Fate.KEPT if source_had_it else self._fate_of_own_version(entry, present, version)
        return Change(entry, fate, version, present.st_size, has_shrunk=entry.size < present.st_size / 2)

    def _source_had(self, path: str, version: str | None) -> bool:
        """Return whether the source once had this machine's version of a path."""
        if self.manifest.version(path) == version:
            return True
        if not self.first_sync or self.first_sync.may_conflict(path):
            return False
        # A folder that is moved into the mount gets a new time, but its files do not. So its time counts too.
        new_folders = (folder for folder in parent_folders(path) if folder in self.deleted)
        statuses = map(self.local.status, (path, *new_folders))
        return all(status and status.st_ctime < self.first_sync.last_synced_at for status in statuses)

    def _fate_of_own_version(self, entry: Entry, present: os.stat_result, version: str | None) -> Fate:
        """Return the fate of a version that the source may never have had."""
        if entry.is_deleted:
            return Fate.STAYS
        if self.manifest.version(entry.path) == f"{_LEFT_OVER}{version}":
            return Fate.SET_ASIDE  # The database has given the number of a lost upload to a new one.
        if not self.first_sync:
            return Fate.STAYS
        if self.first_sync.source_wins or _is_older_copy(entry, present, self.first_sync):
            return Fate.SET_ASIDE
        return Fate.STAYS


def _is_older_copy(entry: Entry, present: os.stat_result, history: History) -> bool:
    """Return whether this machine's file looks like an earlier version of the source's, and not like an edit."""
    if entry.is_folder:
        return False  # A link in place of a folder leads to another disk.
    return not history.may_conflict(entry.path) and rsync.modified(present) < entry.modified


def _record_origins(changes: Sequence[Change], manifest: Manifest, history: History) -> None:
    """Record where this machine's versions came from. A later sync may have to make the changes, without a history."""
    for change in changes:
        if change.fate is Fate.KEPT:
            manifest.put(change.entry.path, change.present_version)
        elif change.fate is Fate.SET_ASIDE or (change.fate is Fate.STAYS and history.source_wins):
            manifest.put(change.entry.path, f"{_LEFT_OVER}{change.present_version}")
