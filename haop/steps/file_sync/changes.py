"""A file that differs from the source's, and what becomes of the follower's version."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum, auto

from haop.steps.file_sync.rsync import Entry


class Fate(Enum):
    """What a sync does with the follower's version of a file."""

    DROPPED = auto()  # there is none, or it has nothing that would be lost
    KEPT = auto()  # for some days: the source had it
    SET_ASIDE = auto()  # until the operator deletes it: the source may never have had it
    STAYS = auto()  # it was made on this machine
    HELD = auto()  # it stays until the operator acknowledges its deletion


@dataclass(frozen=True, slots=True)
class Change:
    """A file that differs from the source's; the fields `present_*` describe the follower's version."""

    entry: Entry
    fate: Fate
    present_version: str | None
    present_size: int = 0
    is_database: bool = False  # the change includes the file's journals
    has_shrunk: bool = False  # to less than half, as when the application has begun the file anew

    @property
    def quota(self) -> str:
        """The key under which this file's saved old versions count against the daily limit.

        A truncation has its own key, so that ordinary changes do not use up the room for it.
        """
        return self.entry.path + "/shrunk" * self.has_shrunk


def parent_folders(path: str) -> Iterator[str]:
    """Yield the folders that contain a relative path, the innermost first."""
    while path := path.rpartition("/")[0]:
        yield path


def batches[T](files: Iterable[T], size_of: Callable[[T], int], most_bytes: int, most_files: int) -> Iterator[list[T]]:
    """Split files into lists within these limits. A larger file is a list by itself."""
    batch: list[T] = []
    total = 0
    for file in files:
        if batch and (total + size_of(file) > most_bytes or len(batch) == most_files):
            yield batch
            batch, total = [], 0
        batch.append(file)
        total += size_of(file)
    if batch:
        yield batch
