"""The folders and volumes that are synced. `haop follow` chooses them, and the guards add new ones."""

from haop.application.synced_mounts import SyncedMounts
from haop.core.project import Project
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.peer.settings import link_of

KEPT_DAYS = 7  # for which the follower keeps a replaced or deleted file


def read_if_enabled(project: Project) -> SyncedMounts | None:
    """Return the record of synced mounts; None unless the file sync is on for this cluster."""
    link = link_of(project.spec)
    return SYNCED_MOUNTS.read(project) if link and link.files else None
