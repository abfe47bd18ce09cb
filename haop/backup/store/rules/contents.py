"""The files that a store gives to a restore.

In a bucket with versions that includes deleted files: an intruder cannot destroy versions under object lock.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from haop.backup.repository import ORIGINAL_LINEAGE
from haop.backup.store.rules.journal import Entry
from haop.backup.store.rules.lineages import prefix_of
from haop.backup.store.rules.objects import Listed, is_unfinished

_OWN_PATH = re.compile(r"[A-Za-z0-9][A-Za-z0-9._/~-]*")
_VERSION = re.compile(r"-v\d+-\d+-\d+-\d+-\d+")  # rclone adds this to the name of an earlier version.
_IN_JOURNAL = re.compile(r"(.*?)journal/(\d{10})/(.+)")
_ABANDONED = re.compile(r"abandoned/[0-9T]*Z/")
_ENCRYPTED = "[0-9a-v]{26}"


class File(NamedTuple):
    """A file of the store, by its path from the top."""

    path: str
    size: int
    stored_at: str
    source: str = ""  # the object that has it; a partial segment from the journal has pieces instead
    pieces: tuple[tuple[int, str], ...] = ()  # the offset and the object of each, in the order of their uploads

    @property
    def objects(self) -> list[str]:
        return [self.source] if self.source else [name for _, name in self.pieces]

    @property
    def was_deleted(self) -> bool:
        return bool(_VERSION.search(self.source))


def own_objects(listed: Iterable[Listed]) -> list[Listed]:
    """Return the objects with names that haop may have given. A wrong password decrypts a few names to anything."""
    return [entry for entry in listed if _OWN_PATH.fullmatch(entry.path)]


def files_of(listed: Iterable[Listed]) -> list[File]:
    """Return the files in the order of their paths. `listed` has only the newest batch of each journal."""
    chosen = _without_abandoned([*_newest_objects(listed)])
    files = {file.path: file for file in chosen if "journal/" not in file.path}
    for partial in _partial_segments(sorted(chosen)):
        if partial.path not in files or partial.stored_at >= files[partial.path].stored_at:
            files[partial.path] = partial
    return sorted(files.values())


def lineages_of(files: Iterable[File]) -> list[str]:
    later = (file.path.split("/")[1] for file in files if re.match("lines/[^/]*/", file.path))
    return [ORIGINAL_LINEAGE, *dict.fromkeys(later)]


def in_lineage(files: Iterable[File], lineage: str) -> dict[str, File]:
    """Return the files of a lineage by their paths within it."""
    if prefix := prefix_of(lineage):
        return {file.path.removeprefix(prefix): file for file in files if file.path.startswith(prefix)}
    return {file.path: file for file in files if not file.path.startswith("lines/")}


def last_entry(listed: Iterable[Listed], lineage: str) -> Entry | None:
    """Return the last entry of a lineage's journal; None before format 10."""
    parsed = filter(None, (_entry_at(entry.path) for entry in listed))
    return max((entry for prefix, entry in parsed if prefix == prefix_of(lineage)), default=None)


def why_no_backups(store: str, encrypted: Sequence[str]) -> str | None:
    """Return why nothing decrypts, from the store's first two levels as they are stored; None if it is empty."""
    if any(re.match(_ENCRYPTED, path) for path in encrypted):
        return f"OFFSITE_PASSWORD is wrong: it decrypts none of the objects in {store}"
    matches = (re.match(rf"([A-Za-z0-9._-]+)/{_ENCRYPTED}", path) for path in encrypted)
    if inner := sorted({match[1] for match in matches if match})[:5]:
        return f"{store} has no backups itself: add one of its folders to the URL ({' '.join(inner)})"
    return f"{store} has other files, and no backups: check the path of the store" if encrypted else None


def _newest_objects(listed: Iterable[Listed]) -> Iterator[File]:
    """Yield the highest revision of each file that is not withdrawn; if all were deleted, the newest version."""
    candidates = defaultdict(list)
    for entry in listed:
        if ".." in entry.path or is_unfinished(entry.path):
            continue
        revision = _VERSION.sub("", entry.path, count=1)
        exists = revision == entry.path
        candidates[re.sub(r"~\d+$", "", revision)].append((exists, "" if exists else entry.stored_at, revision, entry))
    for path, ranked in candidates.items():
        *_, revision, entry = max(ranked)
        is_withdrawn = revision != path and entry.size == 0 and re.search("(wal|backups)/", path)
        if not is_withdrawn:
            yield File(path, entry.size, entry.stored_at, entry.path)


def _without_abandoned(files: Sequence[File]) -> list[File]:
    """Leave out the WAL that was deleted because it was abandoned. It is in `abandoned/`, and may be longer there."""
    moved = (_ABANDONED.sub("wal/", file.path, count=1) for file in files if _ABANDONED.search(file.path))
    aside = {path.partition(".")[0] for path in moved}
    return [file for file in files if not (file.was_deleted and file.path.partition(".")[0] in aside)]


def _partial_segments(files: Iterable[File]) -> Iterable[File]:
    """Return for each batch the segment of its last pieces."""
    segments: dict[tuple[str, int], File] = {}
    for file in files:
        if not (parsed := _entry_at(file.path)) or not parsed[1].segment:
            continue
        prefix, entry = parsed
        path, before = f"{prefix}wal/{entry.segment}.partial.gz", segments.get((prefix, entry.batch))
        if not before or before.path != path or entry.offset == 0:
            before = File(path, 0, "")
        pieces = (*before.pieces, (entry.offset, file.source))
        segments[prefix, entry.batch] = File(path, before.size + file.size, file.stored_at, pieces=pieces)
    return segments.values()


def _entry_at(path: str) -> tuple[str, Entry] | None:
    """Return the prefix of the lineage and the entry, if the path is that of an entry."""
    if (match := _IN_JOURNAL.fullmatch(path)) and (entry := Entry.parse(int(match[2]), match[3])):
        return match[1], entry
    return None
