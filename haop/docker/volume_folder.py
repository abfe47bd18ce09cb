"""A volume of this machine as a folder of this process, also for a user who may not enter Docker's own folder."""

import os
from pathlib import Path

from haop.docker import temporary
from haop.docker.containers import Containers
from haop.docker.engine import translate_errors
from haop.system.waiting import wait_until

_SECONDS = 60  # after which the container of a haop that was killed ends
_START_SECONDS = 5.0
_opened: dict[str, Path] = {}


def reach(containers: Containers, volume: str, image: str) -> Path:
    """The folder, for as long as this process runs; the owners and modes of its files apply.

    Docker's API can neither flush nor remove a file, and a container for each write would prolong a switchover. So one
    container of this user mounts the volume, and a descriptor of that mount outlasts it.

    Raises:
        OSError: this process does not see those of containers.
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
    """The process belongs to Docker until it has executed its program."""
    try:
        Path(mount).stat()
    except PermissionError:
        return True
    return False
