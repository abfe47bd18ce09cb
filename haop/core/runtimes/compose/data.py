"""The data and fence markers of a stack's nodes, through Docker."""

from collections.abc import Generator, Sequence
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from haop.core.runtimes import fence_marker, kept_wal
from haop.core.runtimes.compose.stack import Stack

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_SHARED_SUFFIX = "lent"  # suffix of a folder next to the data directory


class ContainerData:
    """The files in the nodes' volumes, also while the containers are stopped."""

    def __init__(self, stack: Stack) -> None:
        self._stack = stack
        self._kept = stack.data.with_name(f"{stack.data.name}.{kept_wal.FOLDER}")
        self._shared = stack.data.with_name(f"{stack.data.name}.{_SHARED_SUFFIX}")

    @property
    def _containers(self) -> Containers:
        return self._stack.containers

    def read(self, name: str, path: PurePosixPath) -> bytes | None:
        """Return the content of a file in a node's data directory; None if it does not exist."""
        self._ensure_access(name)
        return self._containers.files.read(name, self._stack.data / path)

    def read_chunks(self, name: str, path: PurePosixPath, offset: int) -> Generator[bytes]:
        """Yield the content of a file in a node's data directory in pieces, from the byte `offset` on."""
        self._ensure_access(name)
        return self._containers.files.read_chunks(name, self._stack.data / path, offset)

    def has_file(self, name: str, path: PurePosixPath) -> bool:
        """Return whether a file exists at `path` within a node's data directory."""
        self._ensure_access(name)
        return self._containers.files.size(name, self._stack.data / path) is not None

    def _ensure_access(self, name: str) -> None:
        """Create a missing container, unless haop can read the node's volume directly.

        Docker gives access to files only through a container.
        """
        if not self._containers.files.host_volume(name, self._stack.data):
            self._stack.creator.ensure(name)

    def share_files(self, name: str, files: Sequence[PurePosixPath], to: str) -> PurePosixPath:
        """Copy files of node `name` to a folder next to the data directory of node `to`; return that folder."""
        self._containers.files.copy(name, [self._stack.data / file for file in files], to, self._shared)
        return self._shared

    def unshare_files(self, to: str) -> None:
        """Remove the files that `share_files` copied to node `to`, with a program in its container."""
        if self._containers.inspect(to) and self._containers.files.size(to, self._shared) is not None:
            self._containers.execute(to, "rm", "-rf", str(self._shared))

    def collect(self, name: str, into: Path) -> Sequence[str]:
        """Copy the WAL that a node has saved before a rewind or clone from its volume into the folder `into`.

        Returns the names of the folders of WAL; none if the node has no container.
        """
        if not self._containers.inspect(name):
            return ()
        return kept_wal.collect_from_container(self._containers, name, self._kept, into)

    def discard(self, name: str, kept: Sequence[str]) -> None:
        """Delete the named folders of WAL that a node has saved before a rewind or clone, if its container runs."""
        kept_wal.discard_in_container(self._containers, name, self._kept, kept)

    def fence(self, name: str, *, damaged: bool = False) -> None:
        """Disable restarts, kill the container, write the fence marker, flush it: in this order, each verified."""
        self._stack.creator.ensure(name)
        self._stack.fence.fence(name, damaged=damaged)

    def fence_dead(self, name: str) -> bool:
        """Fence a node that has no processes, without waiting for Docker; return whether it is fenced.

        This is possible only if container processes are visible to this kernel.
        """
        return self._stack.fence.fence_dead(name)

    def enforce(self, name: str) -> str | None:
        """Kill every container that runs PostgreSQL on a fenced node's volume; return their description, or None."""
        return self._stack.fence.enforce(name) if self._containers.exists(name) else None

    def readmit(self, name: str, *, rebuild: bool = False) -> None:
        """Allow a fenced node to start as a standby: change its fence marker to "rejoin"."""
        self._stack.creator.ensure(name)
        self._stack.fence.open_for_rejoin(name, rebuild=rebuild)

    def reinstate(self, name: str) -> None:
        """Allow a fenced node to start in its former role: change its fence marker to "reinstate"."""
        self._stack.creator.ensure(name)
        self._stack.fence.open_for_reinstatement(name)

    def replace(self, name: str) -> None:
        """Set a node's fence marker to "restored", so that its next start swaps in the restored data directory."""
        self._stack.fence.open_for_restored(name)

    def replacing(self, name: str) -> bool:
        """Return whether a node's next start will replace its data directory with restored data."""
        return bool(self._containers.inspect(name)) and self._stack.fence.read_marker(name) == fence_marker.RESTORED

    def rejoining(self, name: str) -> bool:
        """Return whether a running node is about to become a standby, according to its fence marker."""
        return self._stack.is_running(name) and fence_marker.is_rejoining(self._stack.fence.read_marker(name))

    def rebuilding(self, name: str) -> bool:
        """Return whether a rebuild of a node is pending or in progress, according to its fence marker."""
        return bool(self._containers.inspect(name)) and fence_marker.is_rebuild(self._stack.fence.read_marker(name))

    def cancel_rebuild(self, name: str) -> None:
        """Restore a node's fence marker from before a rebuild, unless the clone has already replaced the data."""
        self._stack.fence.cancel_rebuild(name)
