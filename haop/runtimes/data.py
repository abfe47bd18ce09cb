"""What a runtime can do with the nodes' data without their servers, if it can."""

from collections.abc import Generator, Sequence
from pathlib import Path, PurePosixPath
from typing import Protocol, runtime_checkable


class Files(Protocol):
    """The files of services, also of stopped ones: below a node's data directory, or anywhere with an absolute path."""

    def holds(self, name: str, path: PurePosixPath) -> bool:
        """Whether a file exists."""

    def read(self, name: str, path: PurePosixPath) -> bytes | None:
        """A file; None if it does not exist."""

    def pieces(self, name: str, path: PurePosixPath, offset: int) -> Generator[bytes, None, None]:
        """The chunks of a file from an offset on; none if it does not exist. Close the generator to stop early."""

    def lend(self, name: str, files: Sequence[PurePosixPath], to: str) -> PurePosixPath:
        """Give a running service's server read access to files in one folder of another service.

        Returns:
            The folder, as that server sees it. Files that do not exist are left out.
        """


class Data(Files, Protocol):
    """The nodes' data directories and fence markers, also of stopped nodes."""

    def take_back(self, to: str) -> None:
        """Remove what `lend` gave to a running service, if anything."""

    def collect(self, name: str, into: Path) -> Sequence[str]:
        """Copy the WAL that was kept beside the data directory into a folder, which is created; returns the names."""

    def discard(self, name: str, kept: Sequence[str]) -> None:
        """Remove the kept WAL with these names; what cannot be removed now stays."""

    def fence(self, name: str, *, damaged: bool = False) -> None:
        """Kill a node, write its fence marker, prevent its restart; verified. An interrupted rewind stays marked.

        Args:
            name: of the node.
            damaged: whether its WAL is damaged: only a rebuild can then make it a standby.
        """

    def fence_dead(self, name: str) -> bool:
        """Write the fence marker of a node that has no process any more, while `fence` still waits for the runtime.

        Returns:
            Whether the node can accept no write from now on; False if that is not certain yet: wait for `fence`.
        """

    def enforce(self, name: str) -> str | None:
        """Kill any server that runs on the data of a fenced node, and make PostgreSQL refuse to start there.

        Returns:
            The server that was killed; None if there was none, or the node is not fenced.

        Raises:
            HaopError: the server is still running.
        """

    def readmit(self, name: str, *, rebuild: bool = False) -> None:
        """Allow a fenced node to start again, but only as a standby.

        Args:
            name: of the node.
            rebuild: whether a clone replaces its data, once the clone is complete.

        Raises:
            HaopError: an interrupted rewind left its data unusable: only a rebuild is possible.
        """

    def reinstate(self, name: str) -> None:
        """Allow a fenced node to start again in its former role. Only safe if no other node was promoted.

        Raises:
            HaopError: an interrupted rewind left its data unusable.
        """

    def replace(self, name: str) -> None:
        """Let a stopped node start as the primary, with the data that `run_apart` has made beside its own.

        Its own data stay beside them. Only safe if no other node can become the primary.
        """

    def replacing(self, name: str) -> bool:
        """Whether the node will start with the data of `replace`."""

    def rejoining(self, name: str) -> bool:
        """Whether a running node is about to become a standby, by its marker; it must not be stopped now."""

    def rebuilding(self, name: str) -> bool:
        """Whether a rebuild of the node is pending or in progress."""

    def give_back(self, name: str) -> None:
        """Undo `readmit(rebuild=True)` for a stopped node: restore its data and its marker."""


@runtime_checkable
class KeepsData(Protocol):
    """A runtime in which haop can read and fence the nodes' data without their server."""

    @property
    def data(self) -> Data:
        """The data of its nodes."""
