"""Removes expired snapshots, verifies the repository, and repairs it."""

import socket
import time
from bisect import bisect
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from haop.backup.files.protocol import BACKUPS, NAME, Check, Prune, Repair, Snapshot
from haop.backup.files.worker.restic import FAILED, Restic
from haop.errors import HaopError

_SAMPLE = "256M"
_LONGEST_GAP_SECONDS = 2 * 24 * 3600  # a schedule takes a backup each day


def prune(restic: Restic, job: Prune) -> int:
    """Remove the expired snapshots and their data, and return their number."""
    if restic.backend.refuses_deletion or not (snapshots := restic.snapshots()):
        return 0
    since = time.time() - job.keep_seconds
    backups, standalone = _database_backups() if job.moments is None else ({}, set())
    if backups:
        since = window_start(backups, standalone, since, job.minimum)
    elif job.moments is None:
        return 0  # their disk may not be mounted
    else:
        since = min(time.time(), snapshots[-1].began) - job.keep_seconds - _LONGEST_GAP_SECONDS
    unnamed = [each for each in snapshots if each.tags.get(NAME) not in backups]
    if not (restic.backend.folder and backups):  # another cluster's backups never expire, and are not known here
        unnamed = [each for each in unnamed if each.cluster_id == socket.gethostname()]
    moments = [*(job.moments or backups.values()), *job.held]
    ids = [each.id for each in expired(snapshots, since, moments) if each in unnamed]
    if ids:
        restic.run("forget", *ids)
    restic.run("prune", "--max-repack-size=256M" if restic.backend.folder else "--max-unused=10%")
    return len(ids)


def window_start(backups: Mapping[str, float], standalone: Collection[str], since: float, minimum: int) -> float:
    """Return the time from which the database may be restorable to any moment. Pure.

    Args:
        backups: the times of its backups, by ID. After a jump of the clock they outlast `keep`.
        standalone: the IDs of those that stay without their later WAL, once they are older than `keep`.
        since: the start of `keep`.
        minimum: the number of backups that stay in any case.
    """
    times = sorted(backups.values())
    by_rule = times[max(0, min(bisect(times, since) - 1, len(times) - minimum))]
    return min(since, by_rule, *(time for name, time in backups.items() if name not in standalone))


def expired(snapshots: Sequence[Snapshot], since: float, moments: Sequence[float]) -> list[Snapshot]:
    """Return the snapshots that no restore to one of the moments, or to a time after `since`, would read.

    Each cluster's snapshots are considered apart, because a restore leaves out those of a rehearsal.
    """
    needed = {each.id for each in snapshots if each.ended >= since}
    for cluster_id in (None, *{each.cluster_id for each in snapshots}):
        own = [each for each in snapshots if cluster_id in {None, each.cluster_id}]
        ends = [each.ended for each in own]
        for moment in (since, *moments):
            index = bisect(ends, moment)
            if cluster_id in {None, socket.gethostname()} or 0 < index < len(own):
                needed |= {each.id for each in own[max(0, index - 1) :][:2]}
    return [each for each in snapshots if each.id not in needed]


def check(restic: Restic, job: Check) -> str:
    """Verify the structure, and read a sample of the data or all. Return the damage."""
    output = restic.run("check", "--read-data" if job.reads_all else f"--read-data-subset={_SAMPLE}", accepted=[FAILED])
    if output.code and not any(each["num_errors"] for each in output.of_type("summary")):
        raise HaopError(output.reason)
    return next(filter(None, output.errors), output.reason).partition("\n")[0][:200] if output.code else ""


def repair(restic: Restic, job: Repair) -> bool:
    """Run one step of restic's own procedure for a damaged repository."""
    if restic.backend.refuses_deletion:
        raise HaopError("a store that refuses deletions cannot be repaired; choose a new prefix for it")
    if job.of_snapshots:
        restic.run("repair", "snapshots", "--forget")
        return True
    restic.run("repair", "index")
    summaries = restic.run("check", "--read-data", accepted=[FAILED]).of_type("summary")
    if packs := [pack for each in summaries for pack in each.get("broken_packs") or ()]:
        restic.run("repair", "packs", *packs)
    return True


def _database_backups() -> tuple[dict[str, float], set[str]]:
    """Return when each backup has ended, and those that prune.sh keeps alone; also from before an upgrade."""
    times, standalone = dict[str, float](), set[str]()
    for folder in (Path(BACKUPS), *Path(BACKUPS).glob("former/*")):
        tests_fail = _words(folder / "untried") or _words(folder / "unsound")  # then all later WAL is held
        marks = ("drilled", "periodic", *([] if tests_fail else ["tried"]))
        standalone |= {word for name in marks for word in _words(folder / name)}
        for path in sorted(folder.glob("backups/*.info"), reverse=True):
            with suppress(ValueError):
                _, parent, _, _, _, _, ended = _words(path)[:7]
                times[path.stem] = float(ended)
                if path.stem in standalone or path.with_suffix(".keep").exists():
                    standalone |= {path.stem, parent}
    return times, standalone


def _words(path: Path) -> list[str]:
    return path.read_text(encoding="utf-8", errors="replace").split() if path.is_file() else []
