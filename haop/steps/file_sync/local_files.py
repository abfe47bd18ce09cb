"""The files of a mount on the follower. No symbolic link is followed."""

import os
import stat
from contextlib import suppress
from pathlib import Path, PurePosixPath

from haop.application.mount_names import COMPOSE_FOLDER
from haop.core.project import CONFIG
from haop.errors import HaopError
from haop.steps.file_sync import compose_files, rsync
from haop.steps.file_sync.protocol import ContainerMount


class LocalFiles:
    def __init__(self, mount: ContainerMount, override_file: str) -> None:
        self.folder = Path(mount.path)
        self._mount = mount
        self.is_compose_folder = mount.name == COMPOSE_FOLDER
        self.override_file = override_file.removeprefix(f"{mount.location}/")  # absolute if it is in another mount

    def create(self) -> None:
        """Create the mount's folder if it is missing; raise `HaopError` if it is behind a symbolic link."""
        if self.folder.resolve() != self.folder:
            raise HaopError("it is behind a symbolic link on the follower")
        self.folder.mkdir(parents=True, exist_ok=True)

    def require_project(self) -> None:
        """Raise `HaopError` if the Compose folder has neither a file nor a project folder.

        After a rename Docker makes the Compose folder anew, with only the folders that a node mounts.
        """
        if not any(map(os.path.isfile, (*self.folder.iterdir(), *self.folder.glob(f"*/{CONFIG}")))):
            raise HaopError(f"{self._mount.location} is empty on the follower; after a rename, run haop up there")

    def require_inside(self, path: str) -> None:
        """Raise `HaopError` if a path leads out of the mount, or into a skipped folder.

        This adds to rsync's own check, because the source chooses the names.
        """
        is_skipped = any(f"{path}/".startswith(f"{each}/") for each in self._mount.skipped)
        if is_skipped or {"", ".", ".."} & set(path.split("/")):
            raise HaopError(f"the source has offered a path outside it: {path}")

    def contains_skipped(self, path: str) -> bool:
        """Return whether this folder has the database or another mount in it."""
        return any(each.startswith(f"{path}/") and self.status(each) for each in self._mount.skipped)

    def status(self, path: str) -> os.stat_result | None:
        """Return the `lstat` of a path; None if the path is missing, or behind a symbolic link."""
        with suppress(OSError):
            found = (self.folder / path).lstat()
            if not any((self.folder / each).is_symlink() for each in PurePosixPath(path).parents[:-1]):
                return found
        return None

    def is_file(self, path: str) -> bool:
        """Return whether the path is a regular file that is not behind a symbolic link."""
        found = self.status(path)
        return bool(found and stat.S_ISREG(found.st_mode))

    def holes(self, path: str) -> int:
        """Return the bytes of a sparse file that take no room on the disk."""
        found = self.status(path)
        return max(0, found.st_size - found.st_blocks * 512) if found else 0

    def move_in(self, file: Path, path: str) -> None:
        """Rename a file of the same file system to this path."""
        if (parent := (self.folder / path).parent).resolve() != parent:
            raise HaopError(f"{path} is behind a symbolic link on the follower")
        file.replace(self.folder / path)

    def may_have_override(self, path: str, size: int) -> bool:
        """Return whether a file may be a Compose file that contains the override.

        Another mount may have a Compose file as an upload, which must stay as it is.
        """
        is_compose_file = self.is_compose_folder and path.endswith(compose_files.SUFFIXES)
        return (is_compose_file or path == self.override_file) and size <= compose_files.LARGEST_BYTES

    def text(self, path: str) -> bytes | None:
        """Return the content of a file that may contain the override; None for any other file."""
        found = self.status(path)
        if found and stat.S_ISREG(found.st_mode) and self.may_have_override(path, found.st_size):
            return (self.folder / path).read_bytes()
        return None

    def version(self, path: str) -> str | None:
        """Return a text that changes with each edit of a file; None if the file is missing."""
        if not (found := self.status(path)):
            return None
        if stat.S_ISDIR(found.st_mode):
            return rsync.FOLDER
        if self.may_have_override(path, found.st_size) and (text := self.text(path)) is not None:
            return compose_files.content_hash(text)
        return f"{found.st_size} {rsync.modified(found)}"
