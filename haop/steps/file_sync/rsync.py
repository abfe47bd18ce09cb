"""Runs rsync on the follower, and reads its list of differences."""

import os
import re
import shutil
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from haop.application import disk_space
from haop.errors import CommandFailed, HaopError
from haop.system import programs

# No devices or sockets, and only the extended attributes of users: the others hold capabilities. Times count to the
# nanosecond, because an application may rewrite a file within a second. Without its ACL, a file's mask would become the
# rights of its group.
_ATTRIBUTES = (
    *("--links", "--perms", "--times", "--owner", "--group", "--numeric-ids", "--chmod=Fug-s"),
    *("--omit-dir-times", "--modify-window=-1", "--sparse", "--acls"),
    *("--xattrs", "--filter=+x user.*", "--filter=-x *"),
)
_LISTING = ("--dry-run", "-ii", "--out-format=|%i|%l|%M|%n|")
_ESCAPE = re.compile(rb"\\#([0-7]{3})")
_PROGRESS = re.compile(r"([\d,]+) +\d+%")
_IN_THE_WAY = re.compile(r"could not make way for new [a-z ]+: (.+)")
_BLOCKED = "!!"  # in place of a change, which rsync does not list then
_NO_MODULE, _SOME_FAILED, _SOME_VANISHED = 5, 23, 24  # its exit codes
_STAGED = "staged"
_SILENT_SECONDS = 120
_CHECKSUM_BYTES, _CHECKSUM_FILES = 2**20, 20  # in a second, on a busy disk
FOLDER = "folder"  # the version of each folder


class Entry(NamedTuple):
    """One file in rsync's itemized list of differences."""

    path: str
    change: str  # as --itemize-changes prints it
    size: int  # on the source
    modified: str

    @property
    def is_deleted(self) -> bool:
        """Whether rsync would delete the follower's file, because the source lacks it."""
        return self.change[0] == "*"

    @property
    def is_blocked(self) -> bool:
        """Whether the source has a file or link where the follower has a folder with excluded files."""
        return self.change == _BLOCKED

    @property
    def is_folder(self) -> bool:
        """Whether the path is a folder on the source."""
        return self.change[1] == "d" and not self.is_deleted

    @property
    def is_file(self) -> bool:
        """Whether the path is a regular file on the source."""
        return self.change[1] == "f"

    @property
    def has_same_content(self) -> bool:
        """Whether rsync would transfer no content; attributes such as the owner may still differ."""
        return self.change[0] == "."

    @property
    def has_other_checksum(self) -> bool:
        """Whether a comparison by checksum has found that this regular file differs."""
        return self.is_file and self.change[2] == "c"

    @property
    def is_same(self) -> bool:
        """Whether rsync reports no difference in content or attributes."""
        return self.has_same_content and self.change[2] == " "

    @property
    def version(self) -> str:
        """The size and modification time on the source as one text; `FOLDER` for a folder."""
        return FOLDER if self.is_folder else f"{self.size} {self.modified}"


def modified(found: os.stat_result) -> str:
    """Return a file's modification time in the format of rsync's list."""
    return listed_time(found.st_mtime_ns // 10**9)


def listed_time(seconds: float) -> str:
    """Format a time as rsync's list does; such texts sort by time."""
    return time.strftime("%Y/%m/%d-%H:%M:%S", time.gmtime(seconds))


@dataclass(slots=True)
class Client:
    """Runs rsync for one mount. A file that fails does not stop the others; `failures` has rsync's messages."""

    url: str
    options: Sequence[str]
    scratch: Path
    failures: list[str] = field(default_factory=list)

    def compare(self, folder: Path, on_entry: Callable[[Entry], None]) -> None:
        """Compare a folder with the source, and call `on_entry` for each file of either side."""
        self._list(("--recursive", "--delete"), folder, on_entry)

    def compare_files(self, paths: Collection[str], folder: Path, *options: str) -> list[Entry]:
        """Compare some files with the source, and return an entry for each file that the source still has."""
        entries: list[Entry] = []
        if paths:
            with _files_from(paths, self.scratch) as files_from:
                self._list((*options, *files_from), folder, entries.append)
        return [entry for entry in entries if not entry.is_folder]

    def compare_checksums(self, files: Collection[Entry], folder: Path) -> list[Entry]:
        """Compare files with the source by content, and return their entries.

        rsync sends nothing while it reads, so the time limit grows with the files.
        """
        seconds = _SILENT_SECONDS + sum(each.size for each in files) // _CHECKSUM_BYTES + len(files) // _CHECKSUM_FILES
        return self.compare_files([each.path for each in files], folder, "--checksum", f"--timeout={seconds}")

    def fetch(
        self, paths: Collection[str], folder: Path, partial: Path, on_progress: Callable[[int], None], *options: str
    ) -> None:
        """Fetch files from the source into a folder.

        `on_progress` gets the bytes so far, at least every second while they arrive; it may raise to end the transfer.
        """
        if paths:
            with _files_from(paths, self.scratch) as files_from:
                self._run(
                    (f"--temp-dir={partial}", "--info=progress2", *options, *files_from),
                    folder,
                    _progress_parser(on_progress),
                )

    @contextmanager
    def staged(self, paths: Collection[str]) -> Iterator[dict[str, Path]]:
        """Fetch files to the scratch folder; yields the regular ones that have arrived."""
        folder = self.scratch / _STAGED
        shutil.rmtree(folder, ignore_errors=True)  # of a sync that was killed
        folder.mkdir()
        try:
            self.fetch(paths, folder, folder, lambda _done: disk_space.require_reserve(folder))
            yield fetched_files(paths, folder)
        finally:
            shutil.rmtree(folder)

    def unstage(self, paths: Collection[str], folder: Path, partial: Path) -> None:
        """Copy files that `staged` has fetched into a folder."""
        if paths:
            with _files_from(paths, self.scratch) as options:
                argv = ("rsync", *_ATTRIBUTES, f"--temp-dir={partial}", *options)
                programs.watch((*argv, f"{self.scratch / _STAGED}/", f"{folder}/"), lambda _line: None)

    def fetch_attributes(self, folder: Path, *, owner_stays: bool) -> None:
        """Fetch the owner, group and mode of the mount itself."""
        options = ("--no-owner", "--chmod=Du+rwx") if owner_stays else ()
        self._run(("--dirs", "--exclude=*", *options), folder, lambda _line: None)

    def _list(self, options: Sequence[str], folder: Path, on_entry: Callable[[Entry], None]) -> None:
        blocked = []

        def read(line: str) -> None:
            if line[0] == "|":
                change, size, at, name = line[1:-1].split("|", 3)
                on_entry(Entry(_unescaped(name).rstrip("/"), change, int(size), at))
            elif found := _IN_THE_WAY.match(line):
                blocked.append(found[1])
                on_entry(Entry(_unescaped(found[1]), _BLOCKED, 0, ""))

        self._run((*_LISTING, *options), folder, read)
        if blocked:  # any other failure has words of its own
            self.failures = [each for each in self.failures if not each.startswith("rsync error: some files")]

    def _run(self, options: Sequence[str], folder: Path, read: Callable[[str], None]) -> None:
        errors: list[str] = []

        def read_all(line: str) -> None:
            if line.startswith(("rsync", "ERROR")) and not errors:
                errors.append(line)
            read(line)

        network = (f"--timeout={_SILENT_SECONDS}", "--sockopts=TCP_NODELAY")
        argv = ("rsync", *_ATTRIBUTES, *network, *self.options, *options, f"{self.url}/", f"{folder}/")
        try:
            programs.watch(argv, read_all, environment={"TZ": "UTC"})
        except CommandFailed as error:
            reason = errors[0] if errors else error.message
            if error.returncode == _SOME_FAILED:
                self.failures.append(reason)
            elif error.returncode == _NO_MODULE:
                raise HaopError("the source has not served it; it may have become a symbolic link there") from error
            elif error.returncode != _SOME_VANISHED:
                raise HaopError(reason) from error


def fetched_files(paths: Collection[str], folder: Path) -> dict[str, Path]:
    """Return the regular files that a fetch of these paths has put into an empty folder."""
    files = {path: folder / path for path in paths}
    return {path: file for path, file in files.items() if os.path.isfile(file) and file.resolve() == file}  # noqa: PTH113 - it never raises


def copy(paths: Collection[str], folder: Path, target: Path, scratch: Path, on_progress: Callable[[int], None]) -> None:
    """Copy some files of a folder on this machine, durably."""
    if paths:
        target.mkdir(parents=True, exist_ok=True)
        with _files_from(paths, scratch) as options:
            argv = ("rsync", *_ATTRIBUTES, "--info=progress2", *options, f"{folder}/", f"{target}/")
            programs.watch(argv, _progress_parser(on_progress))
        flush(target)


def flush(folder: Path) -> None:
    """Flush the whole file system of a folder: to flush each file would take hours for a first sync."""
    programs.watch(("sync", "--file-system", str(folder)), lambda _line: None)


@contextmanager
def _files_from(paths: Collection[str], scratch: Path) -> Iterator[tuple[str, ...]]:
    """Write the paths to a temporary list, and yield the options that limit rsync to that list."""
    file = scratch / "chosen"
    file.write_bytes(b"".join(b"/" + os.fsencode(path) + b"\0" for path in paths))  # else `#` begins a comment
    try:
        yield (f"--files-from={file}", "--from0", "--ignore-missing-args")
    finally:
        file.unlink()


def _progress_parser(on_progress: Callable[[int], None]) -> Callable[[str], None]:
    def read(line: str) -> None:
        if found := _PROGRESS.match(line):
            on_progress(int(found[1].replace(",", "")))

    return read


def _unescaped(name: str) -> str:
    if "\\" not in name:
        return name
    return os.fsdecode(_ESCAPE.sub(lambda found: bytes([int(found[1], 8)]), name.encode()))
