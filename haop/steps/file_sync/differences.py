"""Compares a mount with the source, and lists the changes that bring this machine's copy up to date.

`fates` decides what becomes of this machine's version of each file that differs.
"""

from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import repeat

from haop.steps.file_sync import compose_files, fates, mass_deletion, rsync, sqlite_files
from haop.steps.file_sync.changes import Change, Fate, batches, parent_folders
from haop.steps.file_sync.checksums import ChecksumCandidates
from haop.steps.file_sync.fates import History
from haop.steps.file_sync.local_files import LocalFiles
from haop.steps.file_sync.protocol import HEARTBEAT_SECONDS
from haop.steps.file_sync.rsync import Entry
from haop.steps.file_sync.store import Fact, Manifest
from haop.system.waiting import repeat_in_background

# Checksums are compared in batches, so that the time limit of a batch still notices a lost source.
_BATCH_BYTES, _BATCH_FILES = 2**28, 5000


@dataclass(slots=True)
class Differences:
    """The result of comparing one mount with the source."""

    changes: list[Change] = field(default_factory=list)  # The sync applies these.
    edited: list[str] = field(default_factory=list)  # These paths were edited on this machine, and stay as they are.
    added: list[str] = field(default_factory=list)  # These paths were created on this machine, and stay too.
    files: int = 0  # The number of the source's files.
    bytes: int = 0  # Their total size.
    has_other_attributes: bool = False  # The mount's own folder has another owner or mode on the source.
    is_emptied: bool = False  # The source has no file, perhaps by a mistake, so the sync changes nothing.
    held: int = 0  # The number of files whose deletion waits for the operator.
    held_at: float = 0  # When that wait began.
    was_cleared: bool = False  # A mass deletion has been carried out.


@dataclass(slots=True)
class _Listing:
    """What rsync's comparison by size and time says."""

    differing: dict[str, Entry] = field(default_factory=dict)
    source_files: int = 0
    source_bytes: int = 0
    has_other_attributes: bool = False


@dataclass(frozen=True, slots=True)
class Comparison:
    """Compares one mount in one sync. `note` gets the progress."""

    client: rsync.Client
    local: LocalFiles
    manifest: Manifest
    note: Callable[[str], None]

    def run(self, history: History, suspects: ChecksumCandidates, acknowledged: Container[float]) -> Differences:
        """Return the differences from the source, and record each identical file in the manifest."""
        local, manifest = self.local, self.manifest
        listing = self._list(suspects)
        if not listing.source_files and local.is_compose_folder and any(map(local.is_file, listing.differing)):
            return Differences(is_emptied=True)
        by_checksum = {entry.path: entry for entry in self._by_checksum(suspects.entries()) if entry.has_other_checksum}
        entries = [*(listing.differing | by_checksum).values()]

        changes = self._without_false_edits(fates.decide(entries, local, manifest, history))
        changes = sqlite_files.group_with_journals(changes, local, manifest)
        deletions = mass_deletion.Deletions(local, manifest, self.client.options)
        changes = deletions.hold_back(changes, listing.source_files, acknowledged)

        # The advice for an edit is to delete it, which must not be said of a folder that may have the database.
        staying = [change.entry for change in changes if change.fate is Fate.STAYS]
        differences = Differences(
            edited=[entry.path for entry in staying if not (entry.is_deleted or local.contains_skipped(entry.path))],
            added=[entry.path for entry in staying if entry.is_deleted],
            files=listing.source_files,
            bytes=listing.source_bytes,
            held=sum(change.fate is Fate.HELD for change in changes),
            held_at=manifest.fact(Fact.HELD_AT),
            was_cleared=deletions.was_cleared,
        )
        may_be_empty = differences.was_cleared and not differences.held
        would_lose_files = any(change.fate is not Fate.DROPPED for change in changes)
        if not listing.source_files and would_lose_files and not may_be_empty:
            return replace(differences, is_emptied=True)
        return replace(differences, changes=_applicable(changes), has_other_attributes=listing.has_other_attributes)

    def _list(self, suspects: ChecksumCandidates) -> _Listing:
        """Compare by size and time. The files that seem identical go into the manifest, and to `suspects`."""
        listing, local = _Listing(), self.local

        def add(entry: Entry) -> None:
            if entry.path == ".":
                listing.has_other_attributes = not entry.is_same
                return
            if not (entry.is_deleted or entry.is_folder):
                listing.source_files += 1
                listing.source_bytes += entry.size
                if listing.source_files % 1000 == 0:
                    self.note(f"compared {listing.source_files} files")
            if entry.is_file and entry.has_same_content:
                suspects.consider(entry)
            if not entry.is_same:
                local.require_inside(entry.path)
                listing.differing[entry.path] = entry
            elif local.may_have_override(entry.path, entry.size):
                self.manifest.put(entry.path, local.version(entry.path))
            else:
                self.manifest.put(entry.path, entry.version)

        self.client.compare(local.folder, add)  # A mount may have millions of files, so they are never all in memory.
        return listing

    def _by_checksum(self, files: Sequence[Entry]) -> Iterator[Entry]:
        with repeat_in_background(
            lambda: self.note("comparing checksums"), repeat(HEARTBEAT_SECONDS), name="checksums"
        ):
            for batch in batches(files, lambda file: file.size, _BATCH_BYTES, _BATCH_FILES):
                for entry in self.client.compare_checksums(batch, self.local.folder):
                    self.local.require_inside(entry.path)
                    yield entry

    def _without_false_edits(self, changes: list[Change]) -> list[Change]:
        """Return the changes, with `Fate.DROPPED` for files that seemed edited but have the source's content.

        A checkout or a deployment on both machines gives a file another time, and is no edit.
        """
        seem_edited = [
            change
            for change in changes
            if change.fate in {Fate.STAYS, Fate.SET_ASIDE} and not (change.entry.is_deleted or change.entry.is_blocked)
        ]
        of_same_size = [change.entry for change in seem_edited if change.entry.size == change.present_size]
        equal = {entry.path for entry in self._by_checksum(of_same_size) if entry.has_same_content}
        equal |= self._equal_but_for_override([change.entry for change in seem_edited])
        return [replace(change, fate=Fate.DROPPED) if change.entry.path in equal else change for change in changes]

    def _equal_but_for_override(self, entries: Sequence[Entry]) -> set[str]:
        """Return the Compose files that differ only in haop's override, of which each machine has its own."""
        paths = [entry.path for entry in entries if self.local.may_have_override(entry.path, entry.size)]
        with self.client.staged(paths) as staged:
            hashes = {path: compose_files.content_hash(file.read_bytes()) for path, file in staged.items()}
        return {path for path, content_hash in hashes.items() if content_hash == self.local.version(path)}


def _applicable(changes: Sequence[Change]) -> list[Change]:
    """Return the changes that touch no file which stays on this machine."""
    staying = {change.entry.path for change in changes if change.fate in {Fate.STAYS, Fate.HELD}}
    their_folders = {folder for path in staying for folder in parent_folders(path)}

    def is_obstructed(entry: Entry) -> bool:
        if not staying.isdisjoint((entry.path, *parent_folders(entry.path))):
            return True  # The path stays, or a file that stays is in place of one of its folders.
        return entry.path in their_folders and not entry.is_folder  # It would remove a folder with a file that stays.

    return [change for change in changes if not is_obstructed(change.entry)]
