"""Reports exits of the nodes' processes, from the kernel.

Known processes are watched by the kernel. New ones are looked up twice a second, in two small files that every start
changes; so a process that started and exited between two checks is noticed, too.
"""

import os
import select
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import psutil

from haop.model.service import ENDED, Exit
from haop.runtimes.local import processes
from haop.system import pids
from haop.system.privileges import RunAs

_CHECK_SECONDS = 0.5
_POLL_SECONDS = 0.05


def exits(nodes: Mapping[str, tuple[Path, Path]], owner: RunAs, until: threading.Event) -> Iterator[Exit]:
    """See `Runtime.exits`; `nodes` maps each name to its process record and its data directory."""
    watcher = _KernelWatcher() if hasattr(os, "pidfd_open") else _PollingWatcher()
    watched = [_Node(name, record, data, owner, watcher) for name, (record, data) in nodes.items()]
    try:
        while not until.is_set():
            for node in watched:
                if node.look():
                    yield Exit(node.name, time.monotonic(), ENDED)
            for name in watcher.wait(_CHECK_SECONDS):
                yield Exit(name, time.monotonic(), ENDED)
    finally:
        watcher.close()


class _Watcher(Protocol):
    """Watches processes."""

    def add(self, name: str, process: psutil.Process) -> bool:
        """Watch another process; False if it has already exited."""

    def wait(self, seconds: float) -> Sequence[str]:
        """The nodes whose processes have exited, as soon as one has; nothing after the timeout."""

    def close(self) -> None:
        """Stop watching."""


class _Node:
    """The known processes of one node."""

    def __init__(self, name: str, record: Path, data: Path, owner: RunAs, watcher: _Watcher) -> None:
        self.name = name
        self._owner = owner
        self._record = record
        self._data = data
        self._watcher = watcher
        self._files: Sequence[object] | None = None  # their identities at the last check
        self._known: frozenset[int] = frozenset()  # processes that need no further check

    def look(self) -> bool:
        """Watch the node's process if it is new; True if a new one has already exited since the last check."""
        own = _identity(str(self._record))
        with self._owner.files():
            files = [own, _identity(str(self._data / "postmaster.pid"))]
        if files == self._files:
            return False
        first, self._files = self._files is None, files
        process = processes.find(self._record, self._data, self._owner)
        named = processes.named(self._record, self._data, self._owner)
        fresh, self._known = named - self._known, named
        if process and process.pid in fresh:
            return not self._watcher.add(self.name, process)
        return bool(fresh) and not process and not first


def _identity(path: str) -> object:
    try:
        found = os.stat(path)  # noqa: PTH116 - cheaper than a Path's, and this is done eight times a second
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns


class _KernelWatcher:
    """Watches processes through pidfds, which costs nothing while none exits."""

    def __init__(self) -> None:
        self._names: dict[int, str] = {}
        self._poll = select.poll()

    def add(self, name: str, process: psutil.Process) -> bool:
        try:
            descriptor = os.pidfd_open(process.pid)
        except ProcessLookupError:
            return False
        if not process.is_running():  # another process has its ID now
            os.close(descriptor)
            return False
        self._names[descriptor] = name
        self._poll.register(descriptor, select.POLLIN)
        return True

    def wait(self, seconds: float) -> Sequence[str]:
        ended = [descriptor for descriptor, _ in self._poll.poll(seconds * 1000)]
        for descriptor in ended:
            self._poll.unregister(descriptor)
            os.close(descriptor)
        return [self._names.pop(descriptor) for descriptor in ended]

    def close(self) -> None:
        for descriptor in self._names:
            os.close(descriptor)


class _PollingWatcher:
    """Polls the processes, where the kernel has no pidfds (macOS)."""

    def __init__(self) -> None:
        self._processes: list[tuple[str, psutil.Process]] = []

    def add(self, name: str, process: psutil.Process) -> bool:
        self._processes.append((name, process))
        return True

    def wait(self, seconds: float) -> Sequence[str]:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            if ended := [each for each in self._processes if not pids.alive(each[1])]:
                self._processes = [each for each in self._processes if each not in ended]
                return [name for name, _ in ended]
            time.sleep(_POLL_SECONDS)
        return ()

    def close(self) -> None:
        """Nothing to close."""
