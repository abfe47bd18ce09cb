"""Logs of the local runtime: one file per node, written by the node script and the server, and its rotated files.

`log` is the current file, `log.1` the previous one, and so on. The folder belongs to the servers' user, so no symbolic
link in it is followed.
"""

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from datetime import datetime
from pathlib import Path
from typing import IO

from haop.clients.postgres import log
from haop.model.service import LogLine
from haop.system import files as log_files
from haop.system import private_files
from haop.system.privileges import RunAs

_POLL_SECONDS = 0.2


def merged(
    root: Path, names: Sequence[str], owner: RunAs, *, follow: bool, since: datetime | None
) -> Iterator[LogLine]:
    """Yield the log entries of these nodes by time; with `follow`, check for new ones five times a second."""
    with ExitStack() as stack:
        logs = [stack.enter_context(_Reader(root, name, owner, follow=follow)) for name in names]
        yield from log.merge_by_time((each.past(since) for each in logs), since)
        while follow:
            time.sleep(_POLL_SECONDS)
            yield from log.merge_by_time((each.new() for each in logs), since)


def newest_first(root: Path, name: str, owner: RunAs) -> Iterator[LogLine]:
    """Yield the entries of a node's log, the newest first, reading only as far as needed."""
    with ExitStack() as stack:
        files = _opened(root, name, owner, stack)
        lines = (line.decode(errors="replace") for file in files for line in log_files.newest_first(file))
        yield from log.newest_first(lines, name)


def end_last_line(descriptor: int) -> None:
    """Terminate a line that SIGKILL has truncated, so that the next entry starts on a new line."""
    size = os.fstat(descriptor).st_size
    if size and os.pread(descriptor, 1, size - 1) != b"\n":
        os.write(descriptor, b"\n")


def is_complete(root: Path, name: str, owner: RunAs) -> bool:
    """Return whether no process of a node's server can write any more: the reader of its pipe has then exited."""
    try:
        with owner.files():
            os.close(os.open(root / name / "log.alive", os.O_WRONLY | os.O_NONBLOCK | os.O_NOFOLLOW))
    except OSError:
        return True
    return False


def _opened(root: Path, name: str, owner: RunAs, stack: ExitStack) -> list[IO[bytes]]:
    """Return the log files, the newest first; none twice and none missing, even if a rotation happens meanwhile."""
    found: dict[int, IO[bytes]] = {}
    with owner.files():
        rotated = [int(path.suffix[1:]) for path in (root / name).glob("log.*") if path.suffix[1:].isdecimal()]
        for number in sorted({0, 1, *rotated, *(each + 1 for each in rotated)}):
            with suppress(FileNotFoundError):
                path = f"log.{number}" if number else "log"
                file = stack.enter_context(os.fdopen(private_files.open_nofollow(root, name, path), "rb"))
                found.setdefault(os.fstat(file.fileno()).st_ino, file)
    return [*found.values()]


class _Reader:
    """Reads one node's log: the existing entries, then new ones."""

    def __init__(self, root: Path, name: str, owner: RunAs, *, follow: bool) -> None:
        self._root, self._name, self._owner, self._follow = root, name, owner, follow
        self._file: IO[bytes] | None = None
        self._rest = b""  # the start of an incomplete line
        self._last: LogLine | None = None

    def __enter__(self) -> _Reader:
        return self

    def __exit__(self, *_: object) -> None:
        if self._file:
            self._file.close()

    def past(self, since: datetime | None) -> Iterator[LogLine]:
        """Yield the existing entries; those before `since` may be left out."""
        with ExitStack() as stack:
            files = []
            for file in _opened(self._root, self._name, self._owner, stack):
                begin = None if since is None else log_files.offset_after_older(file, log.older_than(since))
                file.seek(begin or 0)
                files.append(file)
                if begin is not None:
                    break
            yield from self._entries(line for file in reversed(files) for line in log_files.oldest_first(file))
            if files:
                self._file = os.fdopen(os.dup(files[0].fileno()), "rb")

    def new(self) -> Iterator[LogLine]:
        """Yield the entries that were appended since the last call, also after a rotation."""
        yield from self._entries(self._appended())

    def _appended(self) -> Iterator[bytes]:
        with suppress(FileNotFoundError):
            with self._owner.files():
                current = os.fdopen(private_files.open_nofollow(self._root, self._name, "log"), "rb")
            if self._file is None or not os.path.sameopenfile(current.fileno(), self._file.fileno()):
                previous, self._file = self._file, current
                if previous:
                    with previous:
                        yield from log_files.oldest_first(previous)
            else:
                current.close()
        if self._file:
            if os.fstat(self._file.fileno()).st_size < self._file.tell():
                self._file.seek(0)  # the file was truncated
            yield from log_files.oldest_first(self._file)

    def _entries(self, lines: Iterator[bytes]) -> Iterator[LogLine]:
        """Parse complete lines; continuation lines belong to the last entry."""
        for entry in log.parse(self._complete_lines(lines), self._name, self._last):
            self._last = entry
            yield entry

    def _complete_lines(self, lines: Iterator[bytes]) -> Iterator[str]:
        for line in lines:
            self._rest = self._rest[: log_files.LONGEST] + line
            if line.endswith(b"\n"):
                yield self._rest.decode(errors="replace")
                self._rest = b""
        if self._rest and not self._follow:
            yield self._rest.decode(errors="replace")
