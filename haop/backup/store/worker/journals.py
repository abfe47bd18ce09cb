"""Lists the lineages of the store, and their journals."""

from haop.backup.store.rules import journal, lineages, objects
from haop.backup.store.rules.journal import Entry
from haop.backup.store.rules.objects import Listed
from haop.backup.store.worker.rclone import Rclone


def lineage_names(rclone: Rclone) -> list[str]:
    return lineages.names(rclone.names("lines", "--dirs-only"))


def batches(rclone: Rclone, lineage: str) -> list[int]:
    """Return the batches of a lineage's journal, the newest first."""
    return journal.batches(rclone.names(f"{lineages.prefix_of(lineage)}journal", "--dirs-only"))


def newest_batch(rclone: Rclone, lineage: str) -> dict[Listed, Entry]:
    """Return the entries of the newest batch that has any, the oldest first. The paths begin at the store's top."""
    for batch in batches(rclone, lineage):
        if entries := _batch(rclone, lineage, batch):
            return entries
    return {}


def last_entries(rclone: Rclone, lineage: str, known_batch: int) -> list[Entry]:
    """Return the entries of the newest batch; with one request if that is still `known_batch`, which may be 0."""
    if known_batch and journal.has_room(entries := [*_batch(rclone, lineage, known_batch).values()]):
        return entries
    return [*newest_batch(rclone, lineage).values()]


def _batch(rclone: Rclone, lineage: str, batch: int) -> dict[Listed, Entry]:
    folder = lineages.prefix_of(lineage) + journal.folder_of(batch)
    return {
        listed._replace(path=f"{folder}/{listed.path}"): entry
        for listed in sorted(rclone.objects(folder))
        if not objects.is_unfinished(listed.path) and (entry := Entry.parse(batch, listed.path))
    }
