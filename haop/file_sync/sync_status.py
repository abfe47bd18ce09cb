"""Reads and writes how far the follower's sync of the application's files has come."""

import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from haop.file_sync.records import ACKNOWLEDGED_DELETIONS, EDITED_FILES, SYNC_STATUS, AcknowledgedDeletions, EditedFiles
from haop.model.application_report import FileSyncStatus, HeldDeletion

SHOWN_EDITS = 50
_MOST_EDITS = 10_000  # a source sends them in each round; with more, the follower takes any file for edited


def container_name(cluster: str) -> str:
    """That of the copy on a follower. It has the replaced and deleted files in `/store/kept`."""
    return f"{cluster}-files"


def read(records: Path) -> FileSyncStatus | None:
    """None if none was written that can be read."""
    return SYNC_STATUS.read_if_intact(records)


def of_term(records: Path, term: int) -> FileSyncStatus | None:
    """None also if the state is of another term."""
    state = read(records)
    return state if state and state.term == term else None


def resumed(records: Path, term: int) -> FileSyncStatus:
    """The state of that term, or a new one."""
    return of_term(records, term) or FileSyncStatus(term=term, since=time.time())


def write(records: Path, state: FileSyncStatus) -> None:
    SYNC_STATUS.write(records, state)


def record_edits(records: Path, term: int, paths: Sequence[str]) -> None:
    """Store the exact names of the edited files; `FileSyncStatus.edited` is only for display."""
    edits = EditedFiles(term, tuple(paths[:_MOST_EDITS]))
    if edits != EDITED_FILES.read_if_intact(records):
        EDITED_FILES.write(records, edits)


def all_edits(records: Path, state: FileSyncStatus) -> tuple[str, ...]:
    """The edited files of that state, as far as they are known: compare their number with `edited_count`."""
    edits = EDITED_FILES.read_if_intact(records)
    return edits.paths if edits and edits.term == state.term else state.edited


def acknowledge(records: Path, deletions: Iterable[HeldDeletion]) -> None:
    ACKNOWLEDGED_DELETIONS.write(records, AcknowledgedDeletions(tuple(each.at for each in deletions)))


def acknowledged(records: Path) -> tuple[float, ...]:
    """The times of the held deletions that `haop acknowledge` has last accepted on this machine."""
    found = ACKNOWLEDGED_DELETIONS.read_if_intact(records)
    return found.deletions if found else ()
