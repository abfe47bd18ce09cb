"""Removes expired snapshots, verifies the repository, and repairs it."""

import socket
import time
from bisect import bisect
from collections.abc import Sequence, Set
from itertools import pairwise

from haop.backup.files.protocol import (
    ATTACHMENT,
    DEPLOYED,
    INTERIM,
    NAME,
    NEEDS,
    Check,
    Prune,
    Repair,
    Snapshot,
    StructureCheck,
)
from haop.backup.files.worker import damage
from haop.backup.files.worker.repositories import Repositories, forget_objects, opens
from haop.backup.files.worker.restic import Restic
from haop.errors import HaopError

_SAMPLE = "256M"
_INTERIM_SECONDS = 2 * 24 * 3600


def prune(repositories: Repositories, job: Prune) -> int:
    """Remove the expired snapshots and their data, and return their number."""
    restic = repositories.newest
    listed = [] if restic.backend.refuses_deletion else restic.snapshots()
    if not (snapshots := [snapshot for snapshot in listed if ATTACHMENT not in snapshot.tags]):
        return 0
    if job.backups:
        since = min([time.time() - job.keep_seconds, *(backup.ended for backup in job.backups if backup.has_later_wal)])
    else:
        since = min(time.time(), snapshots[-1].began) - job.keep_seconds
    names = {*(backup.id for backup in job.backups), *job.kept}
    removable = [snapshot for snapshot in listed if snapshot.tags.get(NAME) not in names]
    if not (restic.backend.folder and job.backups):  # Another cluster's backups never expire, and are not known here.
        removable = [snapshot for snapshot in removable if snapshot.cluster_id == socket.gethostname()]
    moments = [*(backup.ended for backup in job.backups), *job.moments, *job.kept.values(), *job.held]
    thin = thinned(snapshots, time.time() - _INTERIM_SECONDS, job.held)
    old = expired([snapshot for snapshot in snapshots if snapshot.id not in thin], since, moments)
    ids = unneeded(listed, {*thin, *(snapshot.id for snapshot in old)}, {snapshot.id for snapshot in removable})
    if ids:
        restic.run("forget", *ids)
    restic.run("prune", "--max-repack-size=256M" if restic.backend.folder else "--max-unused=10%")
    return sum(snapshot.id in ids for snapshot in snapshots)


def thinned(snapshots: Sequence[Snapshot], before: float, held: Sequence[float]) -> set[str]:
    """Return the IDs of the interim snapshots before a time, except the last one before a deployment or a held time."""
    ids = set()
    for cluster_id in {snapshot.cluster_id for snapshot in snapshots}:
        for snapshot, following in pairwise(snapshot for snapshot in snapshots if snapshot.cluster_id == cluster_id):
            is_last = DEPLOYED in following.tags or any(snapshot.ended <= at < following.ended for at in held)
            if INTERIM in snapshot.tags and snapshot.ended < before and not is_last:
                ids.add(snapshot.id)
    return ids


def unneeded(listed: Sequence[Snapshot], unwanted: Set[str], removable: Set[str]) -> set[str]:
    """Return the removable IDs of the unwanted snapshots and of the attachments, unless one that stays needs them.

    An attachment that is newer than its cluster's snapshots waits for the next one.
    """
    newest = {snapshot.cluster_id: snapshot.began for snapshot in listed if ATTACHMENT not in snapshot.tags}
    attachments = (snapshot for snapshot in listed if ATTACHMENT in snapshot.tags)
    ids = removable & {*unwanted, *(file.id for file in attachments if file.began < newest.get(file.cluster_id, 0))}
    while needed := ids & {id_ for kept in listed if kept.id not in ids for id_ in kept.tags.get(NEEDS, "").split("+")}:
        ids -= needed
    return {*ids}


def expired(snapshots: Sequence[Snapshot], since: float, moments: Sequence[float]) -> list[Snapshot]:
    """Return the snapshots that no restore to one of the moments, or to a time after `since`, would read.

    Each cluster's snapshots are considered apart, because a restore leaves out those of a rehearsal.
    """
    needed = {snapshot.id for snapshot in snapshots if snapshot.ended >= since}
    for cluster_id in (None, *{snapshot.cluster_id for snapshot in snapshots}):  # None stands for all clusters.
        own = [snapshot for snapshot in snapshots if cluster_id in {None, snapshot.cluster_id}]
        ends = [snapshot.ended for snapshot in own]
        for moment in (since, *moments):
            index = bisect(ends, moment)
            if cluster_id in {None, socket.gethostname()} or 0 < index < len(own):
                before = max(0, index - 1)  # A restore reads the snapshot before the moment, and the next one.
                needed |= {snapshot.id for snapshot in own[before : before + 2]}
    return [snapshot for snapshot in snapshots if snapshot.id not in needed]


def check(repositories: Repositories, job: Check) -> str:
    """Return the damage of the newest repository."""
    return find_damage(repositories.newest, job)


def find_damage(restic: Restic, job: Check) -> str:
    """Verify the structure, and read a sample of the data or all. Return the damage.

    As in `check_structure`, the lock is taken only to confirm damage: that of a lost machine blocks its successor.
    """
    option = "--read-data" if job.reads_all else f"--read-data-subset={_SAMPLE}"
    return _check(restic, "--no-lock", option) and _check(restic, option)


def check_structure(restic: Restic) -> StructureCheck:
    """Verify the indexes, the trees and the size of each pack, without the cache, which a restore lacks.

    The lock of a check is exclusive, and would collide with another machine's snapshot. So it is taken only to confirm
    damage, which may be that machine's prune.
    """
    suspected = ""
    try:
        suspected = _check(restic, "--no-lock")
        return StructureCheck(damage=suspected and _check(restic))
    except HaopError as error:  # the snapshot before this check exists, and must be recorded
        return StructureCheck(failure="; ".join(filter(None, (suspected, error.message))))


def _check(restic: Restic, *options: str) -> str:
    return next(iter(damage.find(restic, *options)), "")[:200]


def repair(repositories: Repositories, job: Repair) -> bool:
    """Run one step of restic's own procedure for a damaged repository. False: it needs a new one instead."""
    if not opens(restic := repositories.newest):
        return False
    if restic.backend.refuses_deletion:
        raise HaopError("a store that refuses deletions cannot be repaired; choose a new prefix for it")
    if job.of_snapshots:
        forget_objects()  # the snapshots get new IDs
        restic.run("repair", "snapshots", "--forget")
        return True
    restic.run("repair", "index")
    errors = damage.find(restic, "--read-data")
    if damage.has_unreadable_snapshot(errors):
        forget_objects()
        return False
    if packs := damage.broken_packs(errors):
        restic.run("repair", "packs", *packs)
    return True
