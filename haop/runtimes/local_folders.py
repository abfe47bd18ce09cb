"""The folders below `.haop/local/`: each node's data, fence marker, log and secrets.

They belong to the servers' user, who can replace any file with a link, a pipe or a huge file. So haop as root uses only
that user's rights there. Files that haop must be able to trust are elsewhere.
"""

import fcntl
import logging
import os
import shutil
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property
from io import FileIO
from pathlib import Path, PurePath

from haop.errors import HaopError, Refused
from haop.model.service import Service
from haop.runtimes import log_files, markers, os_user, private_files, seal, shared_memory
from haop.system import files
from haop.system.privileges import RunAs
from haop.system.state_file import sync_folder
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)

LOG = "log"  # what the node script and the server print
_CHUNK = 2**17


class LocalFolders:
    """The folders of a cluster's nodes."""

    def __init__(self, home: Path, user: str | None) -> None:
        self.home = home
        self._user = user

    @cached_property
    def run_as(self) -> RunAs:
        """The user who runs the servers."""
        return os_user.choose(self._user, self.home)

    @contextmanager
    def _as_server_user(self) -> Iterator[None]:
        """Use the rights of the servers' user. Reports a parent folder that this user cannot enter."""
        try:
            with self.run_as.files():
                yield
        except PermissionError:
            os_user.check_reach(self.home, self.run_as)
            raise

    @property
    def cluster(self) -> Path:
        """The folder that all nodes share."""
        return self.home / "cluster"

    def data(self, name: str) -> Path:
        """The data directory."""
        return self.home / name / "data"

    def beside(self, name: str, what: str) -> Path:
        """A path beside the data directory."""
        return self.home / name / f"data.{what}"

    def record(self, name: str) -> Path:
        """The record of the node's process; it belongs to haop and not to the servers' user."""
        return self.home.with_name("processes") / f"{name}.json"

    @contextmanager
    def starting(self, name: str) -> Iterator[None]:
        """Let one process at a time start a service, as Docker does: a drill may start it while the guard does.

        Raises:
            DeadlineExceeded: another process does not complete its start.
        """
        path = self.record(name).with_suffix(".lock")
        path.parent.mkdir(parents=True, exist_ok=True)

        def acquired() -> bool:
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return True
            return False

        with FileIO(os.open(path, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)) as lock:
            wait_until(acquired, deadline=60, pause=0.01, waiting_for=f"another process to start {name}")
            yield

    def holds(self, name: str, path: PurePath) -> bool:
        """Whether the data directory has the path."""
        with self._as_server_user():
            return os.path.exists(self.data(name) / path)  # noqa: PTH110 - Path.exists() raises without permission

    def read(self, name: str, path: PurePath) -> bytes | None:
        """A file of the data directory; None if it does not exist."""
        return files.whole(self.pieces(name, path, 0), path) if self.holds(name, path) else None

    def pieces(self, name: str, path: PurePath, offset: int) -> Generator[bytes, None, None]:
        """The chunks of a file from an offset on; nothing if it does not exist."""
        with suppress(FileNotFoundError):
            with self._as_server_user():
                descriptor = private_files.regular(self.data(name) / path)
            with os.fdopen(descriptor, "rb") as file:
                file.seek(offset)
                while piece := file.read(_CHUNK):
                    yield piece

    def prepare(self, service: Service) -> Path:
        """Create the folders and secrets of a service; returns its folder."""
        home, built = self.home / service.name, service.files if service.build is None else {}  # an image's are none
        files = {name: path.read_text() for name, path in built.items()}
        if not os.path.lexists(self.home):
            # Renamed into place only after the change of owner: others access it as the servers' user.
            temporary = self.home.with_name(f"{self.home.name}.new")
            temporary.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._chown(temporary)
            temporary.rename(self.home)
        self._chown(self.home)
        if os.path.ismount(home):  # not a link; a newly mounted disk belongs to root
            self._chown(home)
        with self._as_server_user():
            home.mkdir(mode=0o700, exist_ok=True)  # it may be a link to another disk
            for folder in (self.cluster, home / "secrets", *([home / "files"] if files else [])):
                private_files.folder(folder)
            for path, text in service.secrets.items():
                private_files.write(home / "secrets" / path, text)
            for name, text in files.items():  # the servers' user may not be able to read them where they are
                private_files.write(home / "files" / name, text)
        return home

    def give(self, folder: Path) -> None:
        """Let the servers' user write into an empty folder that `haop.toml` names.

        Raises:
            Refused: it does not exist: a disk may not be mounted there now. Or it has files of another user.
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
        """A descriptor that appends to a node's log."""
        with self._as_server_user():
            descriptor = private_files.opened(self.home, name, LOG, os.O_RDWR | os.O_APPEND | os.O_CREAT)
        try:
            os.set_blocking(descriptor, True)
            log_files.end_last_line(descriptor)
            yield descriptor
        finally:
            os.close(descriptor)

    def remove(self, name: str) -> None:
        """Delete a node's files; the folder is last, so that this can be repeated. The target of a link stays."""
        self.record(name).unlink(missing_ok=True)
        self.record(name).with_suffix(".lock").unlink(missing_ok=True)
        shared_memory.release(self.data(name), self.run_as)
        if (self.home / name).is_symlink():
            (self.home / name).unlink()
        else:
            shutil.rmtree(self.home / name)

    def names(self) -> list[str]:
        """The names of the existing folders."""
        with self._as_server_user():
            return sorted(folder.name for folder in self.home.glob("*/"))

    def has_log(self, name: str) -> bool:
        """Whether a server has ever run in the folder."""
        with self._as_server_user():
            return any((self.home / name).glob("log*"))

    def clear(self) -> None:
        """Delete everything."""
        for name in self.names():
            self.remove(name)
        shutil.rmtree(self.home, ignore_errors=True)

    def fenced(self, name: str) -> bool:
        """Whether the node's marker prevents it from being the primary."""
        return bool(word := self.word(name)) and markers.keeps_back(word)

    def word(self, name: str) -> str:
        """The text of the fence marker; "" if there is none."""
        marker = self.beside(name, "fence")
        try:
            with self._as_server_user():
                return markers.parse(private_files.first_line(marker, markers.BYTES_AT_MOST))
        except FileNotFoundError:
            return ""
        except OSError:
            return markers.UNKNOWN

    def mark(self, name: str, word: str) -> None:
        """Write the fence marker atomically, and flush it to disk.

        Raises:
            HaopError: the marker could not be written.
        """
        marker = self.beside(name, "fence")
        try:
            with self._as_server_user():
                private_files.write(marker, f"{word}\n", self.beside(name, "fence.room"))
                sync_folder(marker.parent)
        except OSError as error:
            hint = "do not promote another node; check the disk"
            raise HaopError(f"cannot write the fence marker of {name}: {error.strerror}", hint=hint) from error

    def seal(self, name: str) -> None:
        """Make PostgreSQL refuse to start on the data. If that fails, the marker remains and haop enforces it."""
        try:
            with self._as_server_user(), files.opened(self.data(name)) as folder:
                if os.fstat(folder).st_uid == self.run_as.uid:
                    files.ensure(folder, seal.CONF, seal.line(name))
                    files.ensure(folder, seal.NOTE, seal.note(name, self.beside(name, "fence").name))
        except FileNotFoundError:
            return
        except (OSError, HaopError) as error:
            _LOG.warning("cannot seal the data of %s: %s", name, error)

    def give_back(self, name: str) -> None:
        """Restore the marker from before a rebuild, unless the clone has already replaced the data."""
        with self._as_server_user():
            replaced = os.path.lexists(self.beside(name, "replaced"))
        if not markers.is_rebuild(self.word(name)) or replaced:
            return
        if word := markers.before_rebuild(self.word(name)):
            self.mark(name, word)
        else:
            with self._as_server_user():
                private_files.remove(self.beside(name, "fence"))
