"""The folders below `.haop/local/`: each node's data, fence marker, log and secrets.

They belong to the servers' user, who can replace any file with a link, a pipe or a huge file. So haop as root uses only
that user's rights there. Files that haop must be able to trust are elsewhere.
"""

import logging
import os
import re
import shutil
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path, PurePath, PurePosixPath

import psutil

from haop.core.project.applied import PACKED
from haop.core.runtimes import fence_marker, kept_wal
from haop.core.runtimes.local import logs, preflight, processes
from haop.core.state.records.runtimes import PROCESS_FOLDER
from haop.errors import CommandFailed, DeadlineExceeded, HaopError, Refused
from haop.model.service import Service
from haop.system import files, private_files, state_file
from haop.system.files import sync_folder
from haop.system.privileges import RunAs
from haop.system.programs import run

_LOG = logging.getLogger(__name__)

LOG = "log"  # what the node script and the server print
_CHUNK = 2**17

_SEGMENTS = Path("/proc/sysvipc/shm")  # Linux only


class LocalFolders:
    """The folders of a cluster's nodes."""

    def __init__(self, root: Path, user: str | None) -> None:
        self.root = root
        self._user = user

    @cached_property
    def run_as(self) -> RunAs:
        """The user who runs the servers."""
        return preflight.choose_user(self._user, self.root)

    @contextmanager
    def _as_server_user(self) -> Iterator[None]:
        """Use the rights of the servers' user. Reports a parent folder that this user cannot enter."""
        try:
            with self.run_as.files():
                yield
        except PermissionError:
            preflight.check_traversable(self.root, self.run_as)
            raise

    @property
    def cluster(self) -> Path:
        """The folder that all nodes share."""
        return self.root / "cluster"

    def data(self, name: str) -> Path:
        """Return the data directory."""
        return self.root / name / "data"

    def sibling(self, name: str, what: str) -> Path:
        """Return a path next to the data directory."""
        return self.root / name / f"data.{what}"

    def record(self, name: str) -> Path:
        """Return the record of the node's process; it belongs to haop and not to the servers' user."""
        return self.root.with_name(PROCESS_FOLDER.name) / f"{name}.json"

    @contextmanager
    def starting(self, name: str) -> Iterator[None]:
        """Let one process at a time start a service, as Docker does: a drill may start it while the guard does.

        Raises:
            DeadlineExceeded: another process does not complete its start.
        """
        from filelock import FileLock, Timeout  # noqa: PLC0415 - `haop status` starts nothing

        try:
            held = FileLock(self.record(name).with_suffix(".lock"), mode=0o600).acquire(60, poll_interval=0.01)
        except Timeout:
            raise DeadlineExceeded(f"another process has not started {name} within 60 s") from None
        with held:
            yield

    def has_file(self, name: str, path: PurePath) -> bool:
        """Return whether the data directory has the path."""
        with self._as_server_user():
            return (self.data(name) / path).exists()

    def read(self, name: str, path: PurePath) -> bytes | None:
        """Return a file of the data directory; None if it does not exist."""
        return files.join_limited(self.read_chunks(name, path, 0), path) if self.has_file(name, path) else None

    def read_chunks(self, name: str, path: PurePath, offset: int) -> Generator[bytes]:
        """Yield the chunks of a file from an offset on; nothing if it does not exist."""
        with suppress(FileNotFoundError):
            with self._as_server_user():
                descriptor = private_files.open_regular(self.data(name) / path)
            with os.fdopen(descriptor, "rb") as file:
                file.seek(offset)
                while chunk := file.read(_CHUNK):
                    yield chunk

    def origin(self, name: str) -> Path | None:
        """Return the project folder in which a node last ran, from the command line in `postmaster.opts`."""
        if not self.root.exists():
            return None
        command = os.fsdecode(self.read(name, PurePath("postmaster.opts")) or b"")
        found = re.search(rf'"-D" "(.+?)/\.haop/local/{name}/data"', command)
        return Path(found[1]) if found else None

    def prepare(self, service: Service, configuration: bytes | None) -> None:
        """Create the folders and secrets of a service; `configuration` is that of `applied.secret_for`."""
        service_folder, built = (
            self.root / service.name,
            service.files if service.build is None else {},
        )  # not an image's files
        files = {name: path.read_text() for name, path in built.items()}
        if not os.path.lexists(self.root):
            # Renamed into place only after the change of owner: others access it as the servers' user.
            temporary = self.root.with_name(f"{self.root.name}.new")
            temporary.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._chown(temporary)
            temporary.rename(self.root)
            sync_folder(self.root.parent)
        self._chown(self.root)
        if os.path.ismount(service_folder):  # not a link; a newly mounted disk belongs to root
            self._chown(service_folder)
        with self._as_server_user():
            state_file.make_folder(service_folder, mode=0o700)  # it may be a link to another disk
            for folder in (self.cluster, service_folder / "secrets", *([service_folder / "files"] if files else [])):
                private_files.ensure_folder(folder)
            for path, text in service.secrets.items():
                private_files.write(service_folder / "secrets" / path, text)
            if configuration:
                private_files.write(service_folder / "secrets" / PACKED, configuration.decode())
            else:
                (service_folder / "secrets" / PACKED).unlink(missing_ok=True)
            for name, text in files.items():  # the servers' user may not be able to read them where they are
                private_files.write(service_folder / "files" / name, text)

    def chown_empty(self, folder: Path) -> None:
        """Give the servers' user ownership of an empty folder that `haop.toml` names.

        Raises:
            Refused: the folder does not exist (its disk may not be mounted), or has files of another user.
        """
        if not folder.is_dir():
            raise Refused(f"the folder {folder} does not exist", hint="mount its disk, or create it")
        if self.run_as.switches and folder.stat().st_uid != self.run_as.uid:
            if any(each.name != "lost+found" for each in folder.iterdir()):
                hint = f"if they are this cluster's: chown -R {self.run_as.name} {folder}"
                raise Refused(f"the files in {folder} do not belong to {self.run_as.name}", hint=hint)
            self._chown(folder)

    def _chown(self, folder: Path) -> None:
        """Change the owner to the servers' user."""
        if self.run_as.switches:
            os.chown(folder, self.run_as.uid, self.run_as.gid, follow_symlinks=False)

    @contextmanager
    def log_to_append(self, name: str) -> Iterator[int]:
        """Open a node's log for appending, and yield the descriptor."""
        with self._as_server_user():
            descriptor = private_files.open_nofollow(self.root, name, LOG, os.O_RDWR | os.O_APPEND | os.O_CREAT)
        try:
            os.set_blocking(descriptor, True)
            logs.end_last_line(descriptor)
            yield descriptor
        finally:
            os.close(descriptor)

    def remove(self, name: str) -> None:
        """Delete a node's files; the folder is last, so that this can be repeated. The target of a link stays."""
        self.record(name).unlink(missing_ok=True)
        self.record(name).with_suffix(".lock").unlink(missing_ok=True)
        release(self.data(name), self.run_as)
        if (self.root / name).is_symlink():
            (self.root / name).unlink()
        else:
            shutil.rmtree(self.root / name)

    def names(self) -> list[str]:
        """Return the names of the existing folders."""
        with self._as_server_user():
            return sorted(folder.name for folder in self.root.glob("*/"))

    def has_log(self, name: str) -> bool:
        """Return whether a server has ever run in the folder."""
        with self._as_server_user():
            return any((self.root / name).glob("log*"))

    def clear(self) -> None:
        """Delete the folders of all services, with their data."""
        for name in self.names():
            self.remove(name)
        shutil.rmtree(self.root, ignore_errors=True)

    def fenced(self, name: str) -> bool:
        """Return whether the node's marker prevents it from being the primary."""
        return bool(marker := self.read_marker(name)) and fence_marker.blocks_primary(marker)

    def read_marker(self, name: str) -> str:
        """Return the text of the fence marker; "" if there is none."""
        path = self.sibling(name, "fence")
        try:
            with self._as_server_user():
                return fence_marker.parse(private_files.first_line(path, fence_marker.MAX_BYTES))
        except FileNotFoundError:
            return ""
        except OSError:
            return fence_marker.UNKNOWN

    def mark(self, name: str, marker: str) -> None:
        """Write the fence marker atomically, and flush it to disk.

        Raises:
            HaopError: the marker could not be written.
        """
        path = self.sibling(name, "fence")
        try:
            with self._as_server_user():
                private_files.write(path, f"{marker}\n", self.sibling(name, "fence.room"))
                sync_folder(path.parent)
        except OSError as error:
            hint = "do not promote another node; check the disk"
            raise HaopError(f"cannot write the fence marker of {name}: {error.strerror}", hint=hint) from error

    def seal(self, name: str) -> None:
        """Make PostgreSQL refuse to start on the data. If that fails, the marker remains and haop enforces it."""
        try:
            with self._as_server_user(), files.open_folder(self.data(name)) as folder:
                if os.fstat(folder).st_uid == self.run_as.uid:
                    files.append_if_missing(folder, fence_marker.CONF, fence_marker.line(name))
                    files.append_if_missing(
                        folder, fence_marker.NOTE, fence_marker.note(name, self.sibling(name, "fence").name)
                    )
        except FileNotFoundError:
            return
        except (OSError, HaopError) as error:
            _LOG.warning("cannot seal the data of %s: %s", name, error)

    def cancel_rebuild(self, name: str) -> None:
        """Restore the marker from before a rebuild, unless the clone has already replaced the data."""
        with self._as_server_user():
            replaced = os.path.lexists(self.sibling(name, "replaced"))
        if not fence_marker.is_rebuild(self.read_marker(name)) or replaced:
            return
        if marker := fence_marker.before_rebuild(self.read_marker(name)):
            self.mark(name, marker)
        else:
            with self._as_server_user():
                private_files.remove(self.sibling(name, "fence"))


class LocalData:
    """The files in the nodes' folders, also while the nodes are stopped."""

    def __init__(self, folders: LocalFolders) -> None:
        self._folders = folders

    @property
    def _run_as(self) -> RunAs:
        """The servers' user; haop.toml may name one that does not exist, and not every command needs it."""
        return self._folders.run_as

    def read(self, name: str, path: PurePosixPath) -> bytes | None:
        return self._folders.read(name, path)

    def read_chunks(self, name: str, path: PurePosixPath, offset: int) -> Generator[bytes]:
        return self._folders.read_chunks(name, path, offset)

    def has_file(self, name: str, path: PurePosixPath) -> bool:
        return self._folders.has_file(name, path)

    def share_files(self, name: str, files: Sequence[PurePosixPath], to: str) -> PurePosixPath:
        """Return the folder of the original files, and copy nothing: all servers run as the same user."""
        return PurePosixPath(self._folders.data(name) / files[0].parent)

    def unshare_files(self, to: str) -> None:
        """Do nothing: shared files are not copied in this runtime."""

    def collect(self, name: str, into: Path) -> Sequence[str]:
        return kept_wal.collect(self._folders.sibling(name, kept_wal.FOLDER), into, self._run_as)

    def discard(self, name: str, kept: Sequence[str]) -> None:
        with self._run_as.files():
            kept_wal.discard(self._folders.sibling(name, kept_wal.FOLDER), kept)

    def process(self, name: str) -> psutil.Process | None:
        """Return the running process of a node; None if there is none."""
        return processes.find(self._folders.record(name), self._folders.data(name), self._run_as)

    def clear_lock(self, name: str) -> None:
        """Remove the lock file of a server that has died, after killing its remaining children.

        PostgreSQL tests the old process with signal 0, and a zombie still responds. If process 1 of the system does not
        reap zombies, the test succeeds forever.
        """
        self.kill_servers(name)
        release(self._folders.data(name), self._run_as)  # a clone may replace this directory
        with self._run_as.files():
            (self._folders.data(name) / "postmaster.pid").unlink(missing_ok=True)

    def fence(self, name: str, *, damaged: bool = False) -> None:
        """Kill the node, write its fence marker, verify that no process uses its data directory."""
        self.kill_servers(name)
        if process := self.process(name):
            processes.kill(process)  # a node script, which has another working directory
        self._folders.mark(name, fence_marker.fenced(self._folders.read_marker(name), damaged=damaged))
        self._folders.seal(name)
        self.kill_servers(name)  # a server that was started meanwhile; from now on none can start
        if self.process(name):
            hint = "do not promote another node while it is running"
            raise HaopError(f"cannot fence {name}: it is still running", hint=hint)

    def fence_dead(self, name: str) -> bool:
        """Return False, and fence nothing early: `fence` waits for nothing but the kernel anyway."""
        return False

    def enforce(self, name: str) -> str | None:
        """Kill servers whose working directory is the data directory of a fenced node."""
        if not self._is_sealed(name):
            return None
        self._folders.seal(name)
        if found := self.intruder(name):
            self.kill_servers(name)
        return found

    def readmit(self, name: str, *, rebuild: bool = False) -> None:
        """Change the marker from "fenced" to "rejoin"; the node script removes it once the node is a standby."""
        self.enforce(name)
        self._folders.mark(name, fence_marker.readmitted(name, self._folders.read_marker(name), rebuild=rebuild))

    def reinstate(self, name: str) -> None:
        """Change the marker from "fenced" to "reinstate"; the node script removes it."""
        self.enforce(name)
        self._folders.mark(name, fence_marker.reinstated(name, self._folders.read_marker(name)))

    def replace(self, name: str) -> None:
        """Set a node's fence marker to "restored", so that its next start swaps in the restored data directory."""
        self._folders.mark(name, fence_marker.RESTORED)

    def replacing(self, name: str) -> bool:
        return self._folders.read_marker(name) == fence_marker.RESTORED

    def rejoining(self, name: str) -> bool:
        return self.process(name) is not None and fence_marker.is_rejoining(self._folders.read_marker(name))

    def rebuilding(self, name: str) -> bool:
        return fence_marker.is_rebuild(self._folders.read_marker(name))

    def cancel_rebuild(self, name: str) -> None:
        self._folders.cancel_rebuild(name)

    def intruder(self, name: str) -> str | None:
        """Return the server process that runs on a fenced node's data; None if there is none, or no fence."""
        found = processes.server_in(self._folders.data(name)) if self._is_sealed(name) else None
        return f"process {found}" if found else None

    def kill_servers(self, name: str) -> None:
        """Kill every server process that uses a node's data directory."""
        processes.kill_servers(self._folders.data(name), self._run_as.uid)

    def _is_sealed(self, name: str) -> bool:
        return fence_marker.requires_seal(
            self._folders.read_marker(name), lambda: bool(processes.recorded(self._folders.record(name), self._run_as))
        )


def release(data: Path, owner: RunAs) -> None:
    """Remove the System V shared memory segment of a data directory's killed servers, unless a process still uses it.

    PostgreSQL does this only when it starts again in the same directory. For a directory that is deleted or replaced
    the segment would stay until the machine restarts, and a machine has 4096 of them (SHMMNI).
    """
    with suppress(OSError, CommandFailed):
        with owner.files():
            key = data.stat().st_ino % 2**32  # as PostgreSQL chooses it
        for line in _SEGMENTS.read_text().splitlines()[1:]:
            segment = [int(field) for field in line.split()]
            if segment[0] % 2**32 == key and segment[6] == 0 and segment[7] == owner.uid:
                run(("ipcrm", "--shmem-id", str(segment[1])), run_as=owner, cwd=Path("/"))
