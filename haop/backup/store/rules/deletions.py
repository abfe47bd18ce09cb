"""Which objects of a lineage are deleted. All paths are relative to that lineage, and none leads into another.

No restore depends on a deletion. A backup or a WAL file goes only if the backup service has recorded that it has
pruned it, and no object goes before it has a minimum age. So emptying the repository does not empty the store.
"""

import re
import time
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Self

from haop.backup.store.rules import journal
from haop.backup.store.rules.objects import Listed, Listing, backup_of, file_of

DATA_FOLDERS = ("backups", "wal", "abandoned", "journal")
_PRUNED = re.compile(r"wal/[A-Za-z0-9._]+|backups/\d{8}T\d{6}Z[./][A-Za-z0-9._]+")
_KEPT_BATCHES = 2


@dataclass(frozen=True, slots=True)
class Expired:
    """What a lineage no longer needs."""

    files: frozenset[str]  # with all their revisions
    revisions: frozenset[str]
    batches: tuple[str, ...]  # folders of the journal

    @classmethod
    def of(
        cls, *, pruned: str, present: Collection[str], listings: Iterable[Listing], batches: Sequence[int], before: int
    ) -> Self:
        """Decide what has expired.

        Args:
            pruned: the text of `offsite.removed`, which has one path in each line.
            present: the IDs of the repository's backups. None of them is deleted, whatever that file says.
            listings: the folders of the lineage.
            batches: those of the journal, the newest first.
            before: a batch expires if the next one began before this time.
        """
        paths = {path for path in pruned.splitlines() if _PRUNED.fullmatch(path)}
        files = {path for path in paths if backup_of(path.removeprefix("backups/")) not in present}
        files |= {f"{path.removesuffix('.gz')}.zst" for path in files if path.endswith(".gz")}
        ended = [batch for successor, batch in pairwise(batches[_KEPT_BATCHES - 1 :]) if successor < before]
        outdated = frozenset(path for listing in listings for path in listing.outdated())
        return cls(frozenset(files), outdated, tuple(map(journal.folder_of, ended)))

    @property
    def folders(self) -> list[str]:
        """The folders that may have expired objects; "" is the top of the lineage."""
        return sorted({*(path.rpartition("/")[0] for path in self.files | self.revisions), *self.batches})

    def among(self, listed: Iterable[Listed]) -> list[Listed]:
        return [
            entry
            for entry in listed
            if file_of(entry.path) in self.files
            or entry.path in self.revisions
            or entry.path.rpartition("/")[0] in self.batches
        ]


def unneeded_abandoned(listed: Iterable[Listed], local: Iterable[str]) -> list[Listed]:
    """Return the objects of `abandoned/` whose segments the repository no longer has there."""
    needed = {name[:24] for name in local if re.match("[0-9A-F]{24}", name)}
    return [entry for entry in listed if entry.path.rpartition("/")[2][:24] not in needed]


def has_ended(top: Iterable[str]) -> bool:
    """Return whether the files at the top of a lineage confirm that an upgrade has set it aside."""
    return "ended" in map(file_of, top)


def data_of_ended(listed: Iterable[Listed]) -> list[Listed]:
    """Return the backups and the WAL among the objects of a lineage. The top of the store also has other lineages."""
    return [entry for entry in listed if entry.path.startswith(tuple(f"{folder}/" for folder in DATA_FOLDERS))]


def old_enough(listed: Iterable[Listed], now: int, seconds: int) -> list[str]:
    """Return the paths of the objects that have at least this age, the oldest first."""
    limit = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(max(now - seconds, 0)))
    old = (entry for entry in listed if entry.stored_at < limit)
    return [entry.path for entry in sorted(old, key=lambda entry: (entry.stored_at, entry.path))]
