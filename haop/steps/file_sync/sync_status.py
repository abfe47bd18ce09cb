"""Reads and writes how far the follower's sync of the application's files has come."""

import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from haop.model.application_report import FileSyncStatus, HeldDeletion
from haop.steps.file_sync.records import (
    ACKNOWLEDGED_DELETIONS,
    EDITED_FILES,
    SYNC_STATUS,
    AcknowledgedDeletions,
    EditedFiles,
)

SHOWN_EDITS = 50
_MOST_EDITS = 10_000  # a source sends them in each sync; with more, the follower takes any file for edited


def container_name(cluster: str) -> str:
    """Return the name of the receiver's container, which has the replaced and deleted files in `/store/kept`."""
    return f"{cluster}-files"


def read(records: Path) -> FileSyncStatus | None:
    """Return the stored status of the file sync; None if it is missing or damaged."""
    return SYNC_STATUS.read_if_intact(records)


def read_for_term(records: Path, term: int) -> FileSyncStatus | None:
    """Return the stored status of the file sync; None unless it is of this term, which each promotion raises."""
    status = read(records)
    return status if status and status.term == term else None


def read_or_new(records: Path, term: int) -> FileSyncStatus:
    """Return the stored status of this term, or else a new status."""
    return read_for_term(records, term) or FileSyncStatus(term=term, since=time.time())


def write(records: Path, status: FileSyncStatus) -> None:
    SYNC_STATUS.write(records, status)


def record_edits(records: Path, term: int, paths: Sequence[str]) -> None:
    """Store the exact names of the edited files; `FileSyncStatus.edited` is only for display."""
    edits = EditedFiles(term, tuple(paths[:_MOST_EDITS]))
    if edits != EDITED_FILES.read_if_intact(records):
        EDITED_FILES.write(records, edits)


def all_edits(records: Path, status: FileSyncStatus) -> tuple[str, ...]:
    """Return the known names of the files edited on the follower; they may be fewer than `edited_count`."""
    edits = EDITED_FILES.read_if_intact(records)
    return edits.paths if edits and edits.term == status.term else status.edited


def acknowledge(records: Path, deletions: Iterable[HeldDeletion]) -> None:
    """Record that the operator has accepted these held deletions."""
    ACKNOWLEDGED_DELETIONS.write(records, AcknowledgedDeletions(tuple(each.at for each in deletions)))


def acknowledged(records: Path) -> tuple[float, ...]:
    """Return the times of the held deletions that `haop acknowledge` has last accepted on this machine."""
    found = ACKNOWLEDGED_DELETIONS.read_if_intact(records)
    return found.deletions if found else ()
