"""Notices that Docker has a new socket, as after its stop with live-restore. Only a restart of the container mounts it.

Until then the guard and the watchers keep running, because they have work that needs no Docker. Both are in the host's
network, whose table of sockets shows the new one.
"""

import errno
import socket
from contextlib import suppress
from pathlib import Path, PurePosixPath

_MOUNTED = "/run/docker.sock"
_LISTENING = "00010000"  # the column Flags of /proc/net/unix


def is_replaced() -> bool:
    """Whether the mounted socket is dead, while another one of its name accepts connections."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        listening = {PurePosixPath(row[-1]).name for row in _rows("/proc/net/unix") if row[3:4] == [_LISTENING]}
        sources = (row[3].removesuffix("//deleted") for row in _rows("/proc/self/mountinfo") if row[4] == _MOUNTED)
        if any(PurePosixPath(source).name in listening for source in sources):
            connection.settimeout(0)
            return connection.connect_ex(_MOUNTED) == errno.ECONNREFUSED
    return False


def _rows(path: str) -> list[list[str]]:
    return [line.split() for line in Path(path).read_text(encoding="utf-8", errors="replace").splitlines()]
