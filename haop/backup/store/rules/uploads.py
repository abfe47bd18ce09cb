"""Which files of the repository the store needs, and which of its WAL files are no longer true.

The WAL files of the repository are given by their names without compression, the oldest first.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from haop.backup.repository import Backup, Repository
from haop.backup.store.rules.objects import Listing, uncompressed

PARTIAL = ".partial"
_SEGMENT_LENGTH, _TIMELINE_LENGTH = 24, 8
_CONFIGURATION = re.compile(r"\d{6}-[0-9a-f]{16}\.json")


def segments(local: Iterable[str]) -> list[str]:
    """Return the names without those of the timelines' history files."""
    return [name for name in local if not name.endswith(".history")]


def new_wal(local: Sequence[str], stored: Listing, first_needed: str, receiving: str) -> list[str]:
    """Return what a restore to the present needs and the store lacks. The journal gets the segment `receiving`."""
    needed = (name for name in local if name.endswith(".history") or name >= first_needed)
    return _not_stored((name for name in needed if name != f"{receiving}{PARTIAL}"), stored)


def old_wal(local: Sequence[str], stored: Listing, first_needed: str) -> list[str]:
    """Return the earlier segments that the store lacks. The newest is first, so that the stored WAL has no gap."""
    names = segments(local)
    if names and names[-1].endswith(PARTIAL):
        names.pop()
    return _not_stored((name for name in reversed(names) if name < first_needed), stored)


def lost_wal(local: Sequence[str], moved: Iterable[str], stored: Listing) -> list[str]:
    """Return the stored files whose names will get other WAL, because the primary has lost theirs; the newest first.

    `moved` has the names that the backup service has moved to `abandoned/`.
    """
    here, timeline = _segments_and_timeline(local)
    lost = {name for name in map(_segment_of, moved) if timeline and (name in here or name >= timeline)}
    return sorted((file for file in stored.files if _segment_of(file) in lost), reverse=True)


def abandoned_wal(local: Sequence[str], abandoned: Iterable[str], stored: Listing) -> list[str]:
    """Return the stored files of earlier timelines that the repository has only in `abandoned/`."""
    here, timeline = _segments_and_timeline(local)
    gone = {name for name in map(_segment_of, abandoned) if name not in here and name[:_TIMELINE_LENGTH] < timeline}
    return sorted(file for file in stored.files if _segment_of(file) in gone)


def parents(backup: Backup, backups: Mapping[str, Backup]) -> list[str]:
    """Return the IDs of a backup's parents, the oldest first. That one may be missing from `backups`."""
    *known, _ = chain = Repository(backups=tuple(backups.values())).chain(backup)
    missing = backups.get(chain[0], backup).parent
    return [missing, *known] if missing and missing not in chain else known


def has_end(backup: Backup, stored: Listing, segment_bytes: int, journal_has: tuple[str, int]) -> bool:
    """Return whether the store has the WAL up to a backup's end, without which it cannot be restored.

    `journal_has` names the partial segment in the journal, and the time at which that was read.
    """
    last, (partial, read_at) = backup.end.segment(backup.timeline, segment_bytes), journal_has
    if partial == last and read_at > int(backup.ended.timestamp()):
        return True
    return any(file.startswith(f"{last}.") for file in stored.files)


def next_configuration(stored: Listing, digest: str, *, is_given: bool) -> str | None:
    """Return the name for a configuration with this digest; None if the store needs no new one.

    The highest number counts. Without the owner's consent the configuration is empty, and says only that the earlier
    ones are outdated, as after a move to several hosts.
    """
    newest = max(filter(_CONFIGURATION.fullmatch, stored.files), default="")
    if newest.endswith(f"-{digest}.json") or not (newest or is_given):
        return None
    return f"{int(newest[:6] or 0) + 1:06d}-{digest}.json"


def most_parts(endpoint: str) -> int:
    """Return the most parts of one upload. Larger parts need more memory, so only Scaleway gets its lower limit."""
    return 1000 if re.search(r"\.scw\.cloud($|[:/])", endpoint) else 10000


def part_mebibytes(kibibytes: int, endpoint: str) -> int:
    """Return the size of the parts of a piped archive. A tenth of their number is left for the archive's overhead."""
    return int(kibibytes / 1024 / (most_parts(endpoint) * 0.9)) + 32


def _not_stored(names: Iterable[str], stored: Listing) -> list[str]:
    known = {uncompressed(file) for file in stored.files if file.endswith((".gz", ".zst"))}
    return [name for name in names if name not in known]


def _segment_of(name: str) -> str:
    return name[:_SEGMENT_LENGTH]


def _segments_and_timeline(local: Sequence[str]) -> tuple[set[str], str]:
    here = set(map(_segment_of, segments(local)))
    return here, max(here, default="")[:_TIMELINE_LENGTH]
