"""The volume that an adopted service has in place of its data. `docker compose down --volumes` deletes it.

A file in it shows that. It is empty at first; in a later volume it has the time at which haop noticed the deletion.
"""

from dataclasses import replace
from datetime import datetime
from pathlib import PurePosixPath

from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.cluster import Cluster
from haop.docker.files import packed
from haop.docker.volumes import exists
from haop.endpoint.config import PrimaryEndpoint
from haop.system.clock import SYSTEM_CLOCK

_ENDPOINT = PrimaryEndpoint.name
_FILE = "NO-DATA-HERE"


def name(lines: Override) -> str:
    return f"{lines.project.name}_haop-empty"


def mark(cluster: Cluster, state: AdoptionRecord) -> None:
    """From here on, a deletion is noticed."""
    assert state.override
    if path := _path(cluster, state.override):
        _write(cluster, path, "")
        replace(state, is_marked=True).save(cluster.project.root)


def deleted_at(cluster: Cluster, state: AdoptionRecord) -> datetime | None:
    """About when it was last deleted; None if it was not."""
    assert state.override
    containers, now = cluster.runtime.containers(_ENDPOINT), SYSTEM_CLOCK.now()
    if not state.is_marked:
        return None
    if not (path := _path(cluster, state.override)):
        return None if exists(containers.client, name(state.override)) else now
    if (content := containers.files.read(_ENDPOINT, path)) is None:
        _write(cluster, path, now.isoformat())
        return now
    return datetime.fromisoformat(content.decode()) if content else None


def _path(cluster: Cluster, lines: Override) -> PurePosixPath | None:
    found = cluster.runtime.containers(_ENDPOINT).inspect(_ENDPOINT)
    if not found:
        return None
    mounts = (mount for mount in found["Mounts"] if mount.get("Name") == name(lines))
    return next((PurePosixPath(mount["Destination"], _FILE) for mount in mounts), None)


def _write(cluster: Cluster, path: PurePosixPath, text: str) -> None:
    cluster.runtime.containers(_ENDPOINT).files.put(_ENDPOINT, path.parent, packed({path: text}))
