"""Lists the files of restic's repository without restic, which needs the key and the configuration for that."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Self

from haop.errors import CommandFailed, HaopError
from haop.system import programs

_NO_FOLDER = 3  # rclone's exit code
_SECONDS = 600


@dataclass(frozen=True)
class Lister(ABC):
    """One folder. A folder that does not exist is empty."""

    path: str

    def below(self, name: str) -> Self:
        """Return the lister of a subfolder."""
        return replace(self, path=f"{self.path}/{name}")

    @abstractmethod
    def names(self) -> list[str]:
        """Return the names of the folder's files and subfolders."""

    @abstractmethod
    def objects(self) -> dict[str, int]:
        """Return sizes by relative paths, among which are those of all files of a repository in this folder."""


@dataclass(frozen=True)
class LocalLister(Lister):
    """A folder of this machine."""

    def names(self) -> list[str]:
        return [each.name for each in Path(self.path).glob("*")]

    def objects(self) -> dict[str, int]:
        sizes = {}
        for path in Path(self.path).rglob("*"):
            with suppress(FileNotFoundError):  # a lock, or a temporary file
                sizes[str(path.relative_to(self.path))] = path.stat().st_size
        return sizes


@dataclass(frozen=True)
class BucketLister(Lister):
    """A prefix of rclone's remote. Each request gives 1,000 names."""

    environment: Mapping[str, str] = field(repr=False)

    def names(self) -> list[str]:
        return [each.rstrip("/") for each in self._list()]

    def objects(self) -> dict[str, int]:
        entries = (each.partition(";") for each in self._list("--recursive", "--files-only", "--format=sp"))
        return {path: int(size) for size, _, path in entries if size.isdecimal()}

    def _list(self, *options: str) -> list[str]:
        argv = ("rclone", "lsf", "--s3-no-head-object", *options, f"{self.path}/")
        try:
            return programs.run(argv, environment=self.environment, timeout=_SECONDS).stdout.splitlines()
        except CommandFailed as error:
            if error.returncode == _NO_FOLDER:
                return []
            raise HaopError(f"the offsite store fails: {error.reason}") from error


@dataclass(frozen=True)
class SftpLister(Lister):
    """A folder of an SFTP server. It uses OpenSSH as restic does, so both accept the same keys."""

    argv: tuple[str, ...]
    environment: Mapping[str, str] = field(repr=False)

    def names(self) -> list[str]:
        return [*self._list("")]

    def objects(self) -> dict[str, int]:
        # A pattern would cost a request for each file.
        return self._list("", "keys/", "index/", "snapshots/", *(f"data/{number:02x}/" for number in range(256)))

    def _list(self, *folders: str) -> dict[str, int]:
        batch = "".join(f'-@ls -ln "{self.path}/{each}"\n' for each in folders)  # "-" goes on after an error
        try:
            printed = programs.run(self.argv, stdin=batch, environment=self.environment, timeout=_SECONDS).stdout
        except CommandFailed as error:
            raise HaopError(f"the offsite store fails: {error.reason}") from error
        # With -n the client formats each line, and not the server: mode, links, user, group, size, date and path.
        entries = (each.split(maxsplit=8) for each in printed.splitlines())
        return {each[-1].removeprefix(f"{self.path}/"): int(each[4]) for each in entries if each[8:]}
