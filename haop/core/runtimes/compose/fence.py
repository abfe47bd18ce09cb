"""Fences containers: kills them, marks their data, and prevents their restart.

Docker reports an exit after about 60 ms, and then answers no request about the container for 200 ms. As a service or as
root, the guard therefore kills the processes and reads the volume itself. It can promote while Docker is still busy,
because whatever Docker starts again reads the marker. Any other guard waits for Docker, which adds about half a second.
"""

import logging
import os
import threading
from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from haop.core.runtimes import fence_marker
from haop.errors import HaopError
from haop.model.service import State

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_LOG = logging.getLogger(__name__)


class ContainerFence:
    """The fence markers of a stack's nodes. Each is in the node's volume, next to the data directory."""

    def __init__(self, containers: Containers, data: PurePosixPath, nodes: Sequence[str]) -> None:
        self._containers = containers
        self._data = data
        self._marker = data.with_name(f"{data.name}.fence")
        self._spare_file = data.with_name(f"{data.name}.fence.room")  # reserves disk space for the marker
        self._replaced = data.with_name(f"{data.name}.replaced")
        self._nodes = nodes
        self._writing = threading.RLock()  # `fence` and `fence_dead` may run at the same time

    def read_marker(self, name: str) -> str:
        """Return the text of a node's fence marker; "" if there is none."""
        size = self._containers.files.size(name, self._marker)
        if size is None:  # the usual case, ten times as fast as reading
            return ""
        if size > fence_marker.MAX_BYTES:
            return fence_marker.UNKNOWN
        content = self._containers.files.read(name, self._marker)  # the node script may have removed it meanwhile
        return "" if content is None else fence_marker.parse(content.decode(errors="replace").strip())

    def fence(self, name: str, *, damaged: bool) -> None:
        """Disable restarts, kill the container, write the marker, flush it: in this order, each verified.

        Raises:
            HaopError: the node is not fenced; do not promote another node.
        """
        self._containers.set_restart(name, "no")
        self._kill(name)
        self._mark_fenced(name, damaged=damaged)
        self._seal(name)
        self._kill(name)  # a container that Docker has restarted meanwhile

    def fence_dead(self, name: str) -> bool:
        """Fence a node that has no processes, without waiting for Docker; returns whether it is fenced.

        A container that Docker starts later reads the marker. False: a process may be left, or haop cannot write to the
        volume directly.
        """
        if not self._containers.visible_to_kernel(self._peers(name)) or not self._containers.init_process_exited(name):
            return False
        if not self._containers.files.host_volume(name, self._marker):
            return False
        self._mark_fenced(name, damaged=False)
        return self._is_dead(name)  # Docker may have restarted it before the marker was there

    def has_just_exited(self, name: str) -> bool:
        """Return whether a node exited a moment ago, so that Docker does not answer requests about it yet."""
        return self._containers.has_just_exited(name, self._peers(name))

    def _is_dead(self, name: str) -> bool:
        return self._containers.is_confirmed_dead(name, self._peers(name))

    def _peers(self, name: str) -> Sequence[str]:
        return [node for node in self._nodes if node != name]

    def intruder(self, name: str, marker: str) -> str | None:
        """Return the container that runs PostgreSQL on a node's data although its marker forbids that; else None."""
        return self._describe_servers(name) if self._is_sealed(name, marker) else None

    def _describe_servers(self, name: str) -> str | None:
        found = self._containers.servers(name)
        return f"container {' and '.join(found)}" if found else None

    def _is_sealed(self, name: str, marker: str) -> bool:
        return fence_marker.requires_seal(marker, lambda: self._is_running(name))

    def _is_running(self, name: str) -> bool:
        found = self._containers.inspect(name)
        return found is not None and found["State"]["Running"] and not found["State"]["Restarting"]

    def enforce(self, name: str) -> str | None:
        """Kill any server on a fenced node's data, and make PostgreSQL refuse to start on them.

        Returns the description of the killed server, or None.
        """
        if not self._is_sealed(name, self.read_marker(name)):
            return None
        if self._is_dead(name):
            self._seal(name)
            return None
        if found := self._describe_servers(name):
            self._containers.set_restart(name, "no")  # Docker treats a direct SIGKILL as a crash
            self._kill(name)
        self._seal(name)
        return found

    def open_for_rejoin(self, name: str, *, rebuild: bool) -> None:
        """Change a node's fence marker so that the node may start, but only as a standby.

        Docker must not restart a rebuild: that would hide its failure.
        """
        self.enforce(name)
        marker = fence_marker.readmitted(name, self.read_marker(name), rebuild=rebuild)
        if fence_marker.is_rebuild(marker):
            self._containers.set_restart(name, "no")
        self._write_marker(name, marker)

    def open_for_reinstatement(self, name: str) -> None:
        """Change a node's fence marker so that the node may start in its former role."""
        self.enforce(name)
        self._write_marker(name, fence_marker.reinstated(name, self.read_marker(name)))

    def open_for_restored(self, name: str) -> None:
        """Change a node's fence marker so that the node may start as the primary, on restored data."""
        self._write_marker(name, fence_marker.RESTORED)

    def cancel_rebuild(self, name: str) -> None:
        """Restore the marker from before a rebuild, unless the clone has already replaced the data.

        A file cannot be removed from a stopped container. So a node without a marker, a standby, gets "rejoin".
        """
        marker = self.read_marker(name)
        if fence_marker.is_rebuild(marker) and self._containers.files.size(name, self._replaced) is None:
            self._write_marker(name, fence_marker.before_rebuild(marker) or fence_marker.REJOIN)

    def _kill(self, name: str) -> None:
        """Kill every container that uses the node's volume, including its own."""
        self._containers.kill_volume_users(name)

    def _mark_fenced(self, name: str, *, damaged: bool) -> None:
        with self._writing:
            self._write_marker(name, fence_marker.fenced(self.read_marker(name), damaged=damaged))

    def _write_marker(self, name: str, marker: str) -> None:
        """Write the marker, flush it and verify it. If haop cannot flush it, `sync` in another container does."""
        with self._writing:
            flushed = self._containers.files.write(name, self._marker, f"{marker}\n", self._spare_file)
        if not flushed:
            self._flush(self._peers(name))
        if self.read_marker(name) != marker:
            hint = "do not promote another node; check the volume"
            raise HaopError(f"cannot write the fence marker of {name}", hint=hint)

    def _seal(self, name: str) -> None:
        """Make PostgreSQL refuse to start on the data. If that fails, the marker remains and haop enforces it."""
        if self._containers.files.size(name, self._data / "PG_VERSION") is None:
            return
        if self.read_marker(name) == fence_marker.PUT_BACK:  # the owner's files stay as they are
            return
        try:
            with self._writing:
                self._containers.files.ensure(name, self._data / fence_marker.CONF, fence_marker.line(name))
                self._containers.files.ensure(
                    name, self._data / fence_marker.NOTE, fence_marker.note(name, self._marker.name)
                )
        except HaopError as error:
            _LOG.warning("cannot seal the data of %s: %s", name, error.message)

    def _flush(self, peers: Sequence[str]) -> None:
        """Flush all disks: volumes may be on different ones."""
        for peer in peers:
            found = self._containers.inspect(peer)
            if found and found["State"]["Status"] == State.RUNNING:
                self._containers.execute(peer, "sync")
                return
        os.sync()
