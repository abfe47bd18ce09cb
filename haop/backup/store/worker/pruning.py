"""Deletes expired objects, once a day. `rules/deletions.py` decides which; only `_delete` deletes."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from haop.backup.store.failures import REFUSALS, StoreFailed
from haop.backup.store.rules import deletions, lineages
from haop.backup.store.rules.objects import BACKUPS, TOP, WAL, Listed
from haop.backup.store.worker import journals, log
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.session import Session

_DAY_MINUTES, _WEEK_MINUTES = 1440, 10080
_AT_ONCE = 100
_REFUSED = (
    "the store refuses deletions: copying works, but expired backups and WAL stay there. the next attempt is in a week"
)


def prune_lineage(session: Session, inventory: Inventory) -> None:
    """Delete what the backup service has pruned, outdated revisions, old batches, and old abandoned WAL."""
    folder, rclone = session.folder, session.rclone
    if (keep := _begin(session, "pruned")) is None:
        return
    batches = journals.batches(rclone, session.lineage)
    inventory.refresh(TOP)
    expired = deletions.Expired.of(
        pruned=folder.text("offsite.removed"),
        present=_present_backups(session),
        listings=[inventory[name] for name in (TOP, WAL, BACKUPS)],
        batches=batches,
        before=session.timers.now() - keep,
    )
    if patterns := [f"/{name}/*" if name else "/*" for name in expired.folders]:
        listed = rclone.objects(session.prefix, "--recursive", patterns=patterns)
        _delete(session, session.prefix, expired.among(listed), keep)
    for batch in expired.batches if rclone.store.sftp else ():
        with suppress(StoreFailed):  # It still has younger objects.
            rclone.run("rmdir", f"closed:{session.prefix}{batch}")
    if _may_delete(session):
        # The repository keeps abandoned WAL for twice that time at most; longer if a kept backup needs it.
        abandoned, needed = f"{session.prefix}abandoned/", [Path(path).name for path in folder.abandoned()]
        unneeded = deletions.unneeded_abandoned(rclone.objects(abandoned, "--recursive"), needed)
        _delete(session, abandoned, unneeded, 2 * keep)


def prune_former(session: Session) -> None:
    """Delete the backups and the WAL of the histories before upgrades that the backup service has pruned."""
    if not session.folder.has("offsite.expired") or (keep := _begin(session, "pruned former")) is None:
        return
    for lineage in lineages.recorded_names(session.folder.text("offsite.expired")):
        prefix = lineages.prefix_of(lineage)
        if lineage == session.lineage or not _may_delete(session):
            continue
        # The repository is untrusted, so the store must confirm that the lineage has ended.
        if deletions.has_ended(session.rclone.names(prefix, "--files-only")):
            patterns = [f"/{name}/**" for name in deletions.DATA_FOLDERS]
            listed = session.rclone.objects(prefix, "--recursive", patterns=patterns)
            _delete(session, prefix, deletions.data_of_ended(listed), keep)


def _begin(session: Session, timer: str) -> int | None:
    """Return the least age of a deleted object, in seconds, if today's deletions are due."""
    if session.timers.is_recent(timer, minutes=_DAY_MINUTES) or not _may_delete(session):
        return None
    session.timers.mark(timer)
    return session.settings.keep_seconds


def _may_delete(session: Session) -> bool:
    """A repository without a backup has lost its files, and the store may have the only copy."""
    settings, refused_at = session.settings, session.repository.changed_at("offsite.undeletable")
    if settings.keep_seconds is None or settings.is_rehearsal or session.is_lost:
        return False
    return not session.timers.is_within(refused_at, minutes=_WEEK_MINUTES) and bool(_present_backups(session))


def _present_backups(session: Session) -> list[str]:
    return [name for name in session.folder.backup_ids() if session.folder.has(f"backups/{name}")]


def _delete(session: Session, folder: str, listed: Sequence[Listed], least_seconds: int) -> None:
    """Delete those of a folder's objects that are old enough."""
    if not (paths := deletions.old_enough(listed, session.timers.now(), least_seconds)):
        return
    try:  # The oldest object goes first and alone: a store that refuses is asked once, and not for each object.
        session.rclone.delete_one(folder + paths[0])
    except StoreFailed as error:
        if error.cause not in REFUSALS:
            log.write("WARNING", f"expired files stay in the store until tomorrow: {error}")
            return
        if not session.repository.has("offsite.undeletable"):
            log.write("WARNING", _REFUSED)
        session.repository.record("undeletable", session.timers.now())
        return
    session.repository.remove("undeletable")
    with suppress(StoreFailed):  # A lock may still hold the younger objects: they wait for another day.
        for start in range(1, len(paths), _AT_ONCE):
            session.rclone.delete(folder, paths[start : start + _AT_ONCE])
