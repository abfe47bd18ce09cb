"""Finds the disk of a database's data, and says whether a folder for backups is on it."""

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any

from haop.errors import HaopError

_DEFAULT_DOCKER_ROOT = Path("/var/lib/docker")


def data_path(container: Mapping[str, Any]) -> Path:
    """Return where this machine stores the data directory of a container, from Docker's details of it. Pure."""
    variables = container["Config"]["Env"] or ()
    data = next((text.removeprefix("PGDATA=") for text in variables if text.startswith("PGDATA=")), "")
    mounts = [mount for mount in container["Mounts"] if PurePosixPath(data).is_relative_to(mount["Destination"])]
    if mounts:
        return Path(max(mounts, key=lambda mount: len(mount["Destination"]))["Source"])
    return Path(container.get("HostnamePath") or _DEFAULT_DOCKER_ROOT)  # Docker keeps that file beside the layers.


def docker_root() -> Path:
    """Return the folder with Docker's volumes; the usual one if Docker does not answer."""
    from haop.clients.docker.daemon import Docker  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
    from haop.clients.docker.engine import translate_errors  # noqa: PLC0415 - the same

    with suppress(HaopError), translate_errors("ask Docker for its folder"):  # `haop up` reports that.
        return Path(Docker().client.info()["DockerRootDir"])
    return _DEFAULT_DOCKER_ROOT


def is_same(first: Path, second: Path) -> bool:
    """Return whether two paths are on one file system. They need not exist."""
    return _nearest(first).stat().st_dev == _nearest(second).stat().st_dev


def free_and_total(path: Path) -> tuple[int, int]:
    """Return the free bytes and the size of a path's file system. As in `df`, the size lacks root's reserve."""
    usage = shutil.disk_usage(_nearest(path))
    return usage.free, usage.free + usage.used


def _nearest(path: Path) -> Path:
    """Return the path, or its nearest parent that exists and that this user can see."""
    return next(filter(os.path.exists, (path, *path.parents)))
