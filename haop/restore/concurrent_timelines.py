"""Finds two clusters that wrote to one store at the same time: in format 2, a restored one used the original's."""

from collections.abc import Callable, Sequence
from datetime import datetime

from haop.backup import choice
from haop.backup.recovery import Recovery
from haop.backup.repository import History, Lineage, Repository
from haop.backup.service import BackupService
from haop.model.lsn import Lsn
from haop.model.server import Fork
from haop.restore import lineage


def find(recovery: Recovery, fetch: Callable[[str], None], *, is_in_store: bool) -> Sequence[Lineage]:
    """Return the timelines that were written at the same time, as lineages to choose from; usually none.

    `fetch` copies the WAL from a segment on out of the store.
    """
    content, history = recovery.repository, recovery.route.history
    if history != content.history or recovery.route.lsn:
        return ()
    found, restored_at, is_fetched = [], None, False
    for fork in history.forks:
        if recovery.choice.end < fork.at or not (began := _overlap_start(content, fork)):
            continue
        if is_in_store and _is_after_format_2(content, fork):
            continue
        first = content.number(fork.at)
        if not is_fetched:  # the first fork's fetch brings the WAL of all later timelines
            fetch(content.name(fork.timeline, first))
            is_fetched = True
        commit = last_commit(recovery.service, content, content.history_of(fork.timeline), first)
        # Both ran at the same time if the new timeline has a transaction before the last commit of the old one.
        if commit and recovery.service.scan(choice.wal_run(content, history, fork.at).arguments(commit)).stop:
            truncated, restored_at = lineage.up_to_timeline(content, fork.timeline), began
            found.append(Lineage(name=lineage.name_of_timeline(fork.timeline), repository=truncated, commit=commit))
    if not found:
        return ()
    commit = last_commit(recovery.service, content, history, content.number(history.forks[-1].at))
    return [
        *found,
        Lineage(
            name=lineage.name_of_timeline(history.timeline), repository=content, restored_at=restored_at, commit=commit
        ),
    ]


def last_commit(service: BackupService, content: Repository, history: History, first: int) -> datetime | None:
    """Return the time of the last commit in the WAL from segment `first` on."""
    wal = choice.wal_run(content, history, Lsn(first * content.segment_bytes))
    return service.scan(wal.arguments()).commit


def _overlap_start(content: Repository, fork: Fork) -> datetime | None:
    """Return when a fork's child timeline was first written, if its parent was still written afterwards.

    Returns None otherwise, and if a restore has abandoned the parent.
    """
    own = [each for (timeline, _), each in sorted(content.segments.items()) if timeline == fork.timeline]
    later = [each.written for (timeline, _), each in content.segments.items() if timeline > fork.timeline]
    if not own or not later or own[-1].abandoned or any(each.left == fork.timeline for each in content.restores):
        return None
    return min(later) if own[-1].written >= min(later) else None


def _is_after_format_2(stored: Repository, fork: Fork) -> bool:
    """Return whether a store has WAL in zstd before a fork, which no restore of format 2 could have replayed.

    A store's times are those of the uploads, so they make many a failover look like an overlap. Disproving that would
    take a download of all WAL since.
    """
    ends = {each.timeline: stored.number(each.at) for each in stored.history.forks if each.at <= fork.at}
    return any(
        each.is_zstd and not each.abandoned and number < ends.get(timeline, 0)
        for (timeline, number), each in stored.segments.items()
    )
