"""Lists the files of restic's repository without restic, which needs the key and the configuration for that."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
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
    def objects(self) -> list[str]:
        """Return relative paths, among which are those of all files of a repository in this folder."""


@dataclass(frozen=True)
class LocalLister(Lister):
    """A folder of this machine."""

    def names(self) -> list[str]:
        return [each.name for each in Path(self.path).glob("*")]

    def objects(self) -> list[str]:
        return [str(each.relative_to(self.path)) for each in Path(self.path).rglob("*")]


@dataclass(frozen=True)
class BucketLister(Lister):
    """A prefix of rclone's remote. Each request gives 1,000 names."""

    environment: Mapping[str, str] = field(repr=False)

    def names(self) -> list[str]:
        return [each.rstrip("/") for each in self._list()]

    def objects(self) -> list[str]:
        return self._list("--recursive", "--files-only")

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
    """A folder of an SFTP server. It uses OpenSSH as restic does: rclone 1.60 needs every key of the host."""

    argv: tuple[str, ...]
    environment: Mapping[str, str] = field(repr=False)

    def names(self) -> list[str]:
        return self._list("")

    def objects(self) -> list[str]:
        # A pattern would cost a request for each file.
        return self._list("", "keys/", "index/", "snapshots/", *(f"data/{number:02x}/" for number in range(256)))

    def _list(self, *folders: str) -> list[str]:
        batch = "".join(f'-@ls -1 "{self.path}/{each}"\n' for each in folders)  # "-" goes on after an error
        try:
            printed = programs.run(self.argv, stdin=batch, environment=self.environment, timeout=_SECONDS).stdout
        except CommandFailed as error:
            raise HaopError(f"the offsite store fails: {error.reason}") from error
        return [each.strip().removeprefix(f"{self.path}/") for each in printed.splitlines()]
