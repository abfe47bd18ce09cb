"""The results of `haop salvage`."""

from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime

from haop.cli.output import Result
from haop.core.operations.salvage import LIMIT, DiscardedWal
from haop.model.text import counted, elapsed, size


def listed(kept: Sequence[DiscardedWal], total: int) -> Result:
    folders = [{**asdict(wal), "kept_at": wal.kept_at.isoformat()} for wal in kept]
    document = {"schema": "haop.salvage/1", "bytes": total, "limit_bytes": LIMIT, "kept": folders}
    return Result([*map(description, kept), f"{_count(kept)}, {size(total)} in .haop/salvage"], document)


def removed(kept: Sequence[DiscardedWal], left: int) -> str:
    return f"deleted {_count(kept)}, {size(sum(wal.bytes for wal in kept))}; {size(left)} left in .haop/salvage"


def description(wal: DiscardedWal) -> str:
    origin = "origin unknown: meta.json is missing or unreadable"
    if wal.node:
        origin = f"WAL that only {wal.node} had: {wal.from_lsn} to {wal.to_lsn} on timeline {wal.timeline}"
    return f"{wal.name}\n  {origin}\n  {size(wal.bytes)}, kept {elapsed(wal.kept_at, datetime.now(UTC))} ago"


def _count(kept: Sequence[DiscardedWal]) -> str:
    return counted(len(kept), "folder")
