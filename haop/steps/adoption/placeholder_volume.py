"""The volume that an adopted service has in place of its data. `docker compose down --volumes` deletes it.

A missing marker file shows the deletion. The marker is empty at first; in a later volume it has the time at which haop
noticed the deletion.
"""

from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import PurePosixPath

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.clients.docker.files import packed
from haop.clients.docker.volumes import exists
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.system.clock import SYSTEM_CLOCK

_ENDPOINT = PrimaryEndpoint.name
_MARKER = "NO-DATA-HERE"


def name(override: Override) -> str:
    """Return Docker's name of the empty volume that the adopted service mounts in place of its data volume."""
    return f"{override.project.name}_haop-empty"


def mark(cluster: Cluster, record: AdoptionRecord) -> None:
    """Write a marker file into the service's empty stand-in volume, so that a later `down --volumes` is noticed."""
    assert record.override
    if path := _marker_path(cluster, record.override):
        with suppress(HaopError):  # as in `deleted_at`; the next `haop up` tries again
            _write_marker(cluster, path, "")
            replace(record, is_marked=True).save(cluster.project.root)


def deleted_at(cluster: Cluster, record: AdoptionRecord) -> datetime | None:
    """Return when haop noticed that the service's empty stand-in volume was deleted; None if it was not.

    The first call that misses the marker file in a recreated volume writes the present time into that file.
    """
    assert record.override
    containers, now = cluster.runtime.containers(_ENDPOINT), SYSTEM_CLOCK.now()
    if not record.is_marked:
        return None
    if not (path := _marker_path(cluster, record.override)):
        return None if exists(containers.client, name(record.override)) else now
    # Only for a note. Docker 28 copies no file of a container that has a mount below the link /var/run.
    with suppress(HaopError):
        if (content := containers.files.read(_ENDPOINT, path)) is None:
            _write_marker(cluster, path, now.isoformat())
            return now
        return datetime.fromisoformat(content.decode()) if content else None
    return None


def _marker_path(cluster: Cluster, override: Override) -> PurePosixPath | None:
    found = cluster.runtime.containers(_ENDPOINT).inspect(_ENDPOINT)
    if not found:
        return None
    mounts = (mount for mount in found["Mounts"] if mount.get("Name") == name(override))
    return next((PurePosixPath(mount["Destination"], _MARKER) for mount in mounts), None)


def _write_marker(cluster: Cluster, path: PurePosixPath, text: str) -> None:
    cluster.runtime.containers(_ENDPOINT).files.put(_ENDPOINT, path.parent, packed({path: text}))
