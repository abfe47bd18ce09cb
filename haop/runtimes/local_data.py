"""The data and fence markers of nodes that run as processes."""

from collections.abc import Generator, Sequence
from pathlib import Path, PurePosixPath

import psutil

from haop.errors import HaopError
from haop.runtimes import kept_wal, markers, processes, shared_memory, working_directory
from haop.runtimes.local_folders import LocalFolders
from haop.system.privileges import RunAs


class LocalData:
    """The files in the nodes' folders, also while the nodes are stopped."""

    def __init__(self, folders: LocalFolders) -> None:
        self._folders = folders

    @property
    def _run_as(self) -> RunAs:
        """The servers' user; haop.toml may name one that does not exist, and not every command needs it."""
        return self._folders.run_as

    def read(self, name: str, path: PurePosixPath) -> bytes | None:
        """Read from the data directory."""
        return self._folders.read(name, path)

    def pieces(self, name: str, path: PurePosixPath, offset: int) -> Generator[bytes, None, None]:
        """Read from the data directory."""
        return self._folders.pieces(name, path, offset)

    def holds(self, name: str, path: PurePosixPath) -> bool:
        """Whether the data directory has the file."""
        return self._folders.holds(name, path)

    def lend(self, name: str, files: Sequence[PurePosixPath], to: str) -> PurePosixPath:  # noqa: ARG002 - the protocol's signature
        """Nothing to copy: all servers run as the same user and can read the original files."""
        return PurePosixPath(self._folders.data(name) / files[0].parent)

    def take_back(self, to: str) -> None:
        """Nothing to do: `lend` copies nothing."""

    def collect(self, name: str, into: Path) -> Sequence[str]:
        """Copy the WAL that was kept beside the data directory."""
        return kept_wal.collect(self._folders.beside(name, kept_wal.FOLDER), into, self._run_as)

    def discard(self, name: str, kept: Sequence[str]) -> None:
        """Remove kept WAL."""
        with self._run_as.files():
            kept_wal.discard(self._folders.beside(name, kept_wal.FOLDER), kept)

    def process(self, name: str) -> psutil.Process | None:
        """The running process of a node; None if there is none."""
        return processes.find(self._folders.record(name), self._folders.data(name), self._run_as)

    def clear_lock(self, name: str) -> None:
        """Remove the lock file of a server that has died, after killing its remaining children.

        PostgreSQL tests the old process with signal 0, and a zombie still responds. If process 1 of the system does not
        collect zombies, that never ends.
        """
        self.end_all(name)
        shared_memory.release(self._folders.data(name), self._run_as)  # a clone may replace this directory
        with self._run_as.files():
            (self._folders.data(name) / "postmaster.pid").unlink(missing_ok=True)

    def fence(self, name: str, *, damaged: bool = False) -> None:
        """Kill the node, write its fence marker, verify that no process uses its data directory."""
        self.end_all(name)
        if process := self.process(name):
            processes.kill(process)  # a node script, which has another working directory
        self._folders.mark(name, markers.fenced(self._folders.word(name), damaged=damaged))
        self._folders.seal(name)
        self.end_all(name)  # a server that was started meanwhile; from now on none can start
        if self.process(name):
            hint = "do not promote another node while it is running"
            raise HaopError(f"cannot fence {name}: it is still running", hint=hint)

    def fence_dead(self, name: str) -> bool:  # noqa: ARG002 - the protocol's signature
        """False: `fence` waits for nothing but the kernel anyway."""
        return False

    def enforce(self, name: str) -> str | None:
        """Kill servers whose working directory is the data directory of a fenced node."""
        if not self._is_sealed(name):
            return None
        self._folders.seal(name)
        if found := self.intruder(name):
            self.end_all(name)
        return found

    def readmit(self, name: str, *, rebuild: bool = False) -> None:
        """Change the marker from "fenced" to "rejoin"; the node script removes it once the node is a standby."""
        self.enforce(name)
        self._folders.mark(name, markers.readmitted(name, self._folders.word(name), rebuild=rebuild))

    def reinstate(self, name: str) -> None:
        """Change the marker from "fenced" to "reinstate"; the node script removes it."""
        self.enforce(name)
        self._folders.mark(name, markers.reinstated(name, self._folders.word(name)))

    def replace(self, name: str) -> None:
        """Change the marker to "restored"; the node script does the rest."""
        self._folders.mark(name, markers.RESTORED)

    def replacing(self, name: str) -> bool:
        """According to its marker."""
        return self._folders.word(name) == markers.RESTORED

    def rejoining(self, name: str) -> bool:
        """According to its marker."""
        return self.process(name) is not None and markers.is_on_its_way(self._folders.word(name))

    def rebuilding(self, name: str) -> bool:
        """According to its marker."""
        return markers.is_rebuild(self._folders.word(name))

    def give_back(self, name: str) -> None:
        """Restore the marker from before a rebuild, unless the clone has already replaced the data."""
        self._folders.give_back(name)

    def intruder(self, name: str) -> str | None:
        """The server process that runs on a fenced node's data; None if there is none, or no fence."""
        found = working_directory.server_in(self._folders.data(name)) if self._is_sealed(name) else None
        return f"process {found}" if found else None

    def end_all(self, name: str) -> None:
        """Kill every server process that uses a node's data directory."""
        working_directory.end_all(self._folders.data(name), self._run_as.uid)

    def _is_sealed(self, name: str) -> bool:
        return markers.requires_seal(
            self._folders.word(name), lambda: bool(processes.recorded(self._folders.record(name), self._run_as))
        )
