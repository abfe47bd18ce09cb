"""Finds the containers that use a volume, and checks adopted volumes.

Adopted volumes are identified by their name or path in `haop.toml`: labels cannot be added to an existing volume.
"""

import stat
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from typing import Any

import docker
from docker.errors import APIError, NotFound

from haop.clients.docker import listing
from haop.clients.docker.engine import translate_errors, with_retries
from haop.errors import Refused
from haop.model.hint import Hint
from haop.system.files import file_type

INTERNAL = "io.haop.internal"  # the label of a container that haop adds and removes by itself


def users(client: docker.APIClient, volume: str, *, besides: str | None = None) -> list[dict[str, Any]]:
    """Return the running containers that mount a volume or a folder of this machine.

    This includes containers that mount the volume's folder, or one below it, by its path; but not the guard, nor
    the container with the ID `besides`.
    """
    return _with_mount(client, volume, _mounts_volume, stopped=False, besides=besides)


def writers(
    client: docker.APIClient, volume: str, *, stopped: bool = False, besides: str | None = None
) -> list[dict[str, Any]]:
    """Return the running containers that can write to a volume or folder; with `stopped`, also the stopped ones.

    No server runs on a read-only mount, so only these are ever in the way.
    """
    return _with_mount(client, volume, _may_write, stopped=stopped, besides=besides)


def readers(client: docker.APIClient, volume: str) -> list[dict[str, Any]]:
    """Return the containers that mount a volume read-only, or a folder above it.

    Stopped containers count: a backup job is stopped most of the time.
    """
    return _with_mount(client, volume, _only_reads, stopped=True, besides=None)


def _with_mount(
    client: docker.APIClient,
    volume: str,
    matches: Callable[[Mapping[str, Any], str, str], bool],
    *,
    stopped: bool,
    besides: str | None,
) -> list[dict[str, Any]]:
    with translate_errors(f"list the containers that use {volume}"):
        listed: list[dict[str, Any]] = client.containers(all=stopped)
    mounts = (mount for container in listed for mount in container["Mounts"] if mount.get("Name") == volume)
    folder = next((mount["Source"] for mount in mounts if mount.get("Source")), None) or _folder(client, volume)
    others = (c for c in listed if INTERNAL not in c["Labels"] and c["Id"] != besides)
    found = [c for c in others if any(matches(mount, volume, folder) for mount in c["Mounts"])]
    return listing.existing(client, found) if stopped else listing.running(client, found)


def _folder(client: docker.APIClient, volume: str) -> str:
    """Return the volume's folder on Docker's machine; "" if unknown."""
    if volume.startswith("/"):
        return volume
    with suppress(APIError):  # there is no volume with that name, or the name is invalid
        return str(client.inspect_volume(volume)["Mountpoint"])
    return ""


def _mounts_volume(mount: Mapping[str, Any], volume: str, folder: str) -> bool:
    source = PurePosixPath(mount.get("Source") or "/")
    return volume == mount.get("Name") or (folder.startswith("/") and source.is_relative_to(folder))


def _may_write(mount: Mapping[str, Any], volume: str, folder: str) -> bool:
    return mount.get("RW") is not False and _mounts_volume(mount, volume, folder)


def _only_reads(mount: Mapping[str, Any], volume: str, folder: str) -> bool:
    is_above = bool(mount.get("Source")) and PurePosixPath(folder).is_relative_to(mount["Source"])
    return mount.get("RW") is False and (is_above or _mounts_volume(mount, volume, folder))


def servers(client: docker.APIClient, volume: str) -> list[dict[str, Any]]:
    """Return the containers that run PostgreSQL on a volume; a backup that only reads it does not count."""
    return [container for container in writers(client, volume) if _runs_postgres(client, container["Id"])]


def _runs_postgres(client: docker.APIClient, container: str) -> bool:
    with translate_errors("list the processes of a container"):
        try:
            table = with_retries(lambda: client.top(container, "-eo pid,comm"))
        except APIError as error:
            if error.status_code not in {HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND}:  # it has just stopped
                raise
            return False
    return any(process[-1] == "postgres" for process in table["Processes"] or [])


def created_at(client: docker.APIClient, volume: str) -> float | None:
    """Return the Unix time at which a volume was created; None if it does not exist."""
    with translate_errors(f"inspect the volume {volume}"), suppress(NotFound):
        return datetime.fromisoformat(client.inspect_volume(volume)["CreatedAt"]).timestamp()
    return None


def exists(client: docker.APIClient, volume: str) -> bool:
    """Return whether the volume or folder exists."""
    if volume.startswith("/"):
        return stat.S_ISDIR(file_type(Path(volume)))
    with translate_errors(f"inspect the volume {volume}"):
        try:
            client.inspect_volume(volume)
        except NotFound:
            return False
    return True


def create(client: docker.APIClient, volume: str) -> None:
    with translate_errors(f"create the volume {volume}"):
        client.create_volume(volume)


def check_adopted(client: docker.APIClient, node: str, volume: str) -> None:
    """Refuse an adopted volume that is missing, or that a container outside the cluster can write to.

    Raises:
        Refused: with the reason.
    """
    if not exists(client, volume):
        raise Refused(
            f"the adopted volume {volume} of {node} is missing",
            hint=Hint(
                "if all nodes are lost: haop restore cluster; "
                f"else remove `volume` from {node} in haop.toml: {node} then gets a new one",
                "restore",
            ),
        )
    others = [c["Names"][0].lstrip("/") for c in writers(client, volume) if "io.haop.id" not in c["Labels"]]
    if others:
        raise Refused(
            f"the container {others[0]} uses {volume}, the volume of {node}",
            hint=Hint(f"stop it, or finish its adoption: haop adopt {others[0]}", "adopt"),
        )
