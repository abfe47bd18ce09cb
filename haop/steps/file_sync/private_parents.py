"""A mounted folder may be private only through a folder above it, which Docker would create open on the follower."""

import os
from pathlib import Path

from haop.application.data_mounts import is_private
from haop.application.nesting import is_below
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.clients.docker import file_workers
from haop.clients.docker.daemon import Docker
from haop.steps.file_sync.survey import Survey


def create(survey: Survey, record: SyncedMounts, image: str) -> None:
    """Create, for the operator alone, the missing parent folders of mounts that the source hides from other users."""
    for mount in _unprotected(survey, record):
        if not os.path.lexists(parent := Path(mount.location).parent):
            file_workers.create_private_folder(Docker(), image, str(parent), record.user, record.group)


def exposed_mounts(survey: Survey, record: SyncedMounts) -> list[SyncedMount]:
    """Return the mounts that a parent folder hides from other users on the source, but not on this machine.

    Only mounts whose parent folder exists here count. haop does not change existing folders.
    """
    return [each for each in _unprotected(survey, record) if os.path.lexists(Path(each.location).parent)]


def _unprotected(survey: Survey, record: SyncedMounts) -> list[SyncedMount]:
    names = {each.mount.name for each in survey.places if each.is_private}
    folders = [each for each in record.places if not each.is_volume]
    outer = (each for each in folders if not any(is_below(each.location, other.location) for other in folders))
    return [each for each in outer if each.name in names and not is_private(each.location)]
