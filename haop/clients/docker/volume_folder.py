"""A volume of this machine as a folder of this process, also for a user who may not enter Docker's own folder."""

import os
from pathlib import Path

from haop.clients.docker import temporary
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.system.waiting import wait_until

_SECONDS = 60  # after which the container of a haop that was killed ends
_START_SECONDS = 5.0
_opened: dict[str, Path] = {}


def open_volume(containers: Containers, volume: str, image: str) -> Path:
    """Return a path to a volume's files that is valid while this process runs; their owners and modes apply.

    If the user may not enter Docker's folder, a container of that user mounts the volume. The mount is opened through
    /proc, and its descriptor outlasts the container. The state mirror must flush, rename, remove and lock files before
    a command acts on them, and no plainer way does that:

    - Docker's archive API does none of the four.
    - A container or a `docker exec` for each write takes a hundred times as long, also while clients wait for a
      switchover, and fails while Docker hangs.
    - A descriptor sent over a Unix socket needs the same container, and a program that PostgreSQL's images lack.

    Raises:
        OSError: this process does not see the processes of containers.
    """
    if volume in _opened and _opened[volume].stat().st_nlink:  # else it was removed
        return _opened[volume]
    client = containers.client
    with translate_errors(f"open the volume {volume}"):
        folder = Path(client.inspect_volume(volume)["Mountpoint"])
        if os.access(folder, os.X_OK, effective_ids=True):
            return folder
        host = {"binds": [f"{volume}:/{volume}"], "cap_drop": ["ALL"], "auto_remove": True}
        argv = ("sleep", str(_SECONDS))
        user = f"{os.geteuid()}:{os.getegid()}"
        # Docker takes long to set up even the network "none".
        container = temporary.create(client, image, argv, host, user=user, network_disabled=True)
        try:
            client.start(container)
            process = client.inspect_container(container)["State"]["Pid"]
            mount = f"/proc/{process}/root/{volume}"
            wait_until(
                lambda: not _is_closed(mount), deadline=_START_SECONDS, pause=0.01, waiting_for=f"access to {volume}"
            )
            _opened[volume] = Path(f"/proc/self/fd/{os.open(mount, os.O_RDONLY | os.O_DIRECTORY)}")
            return _opened[volume]
        finally:
            temporary.remove(client, container)


def _is_closed(mount: str) -> bool:
    """Return whether this user may not yet enter a mount of a container's process.

    The process belongs to Docker until it has executed its program.
    """
    try:
        Path(mount).stat()
    except PermissionError:
        return True
    return False
