"""What a node that cannot be asked is doing, from its processes: a clone, a rewind, a recovery, a checkpoint.

Only processes with an end count. A server that is stuck also reads and writes: it logs, and tries again.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from haop.model.text import size
from haop.system.progress import Work

# For a container. Other users' counters cannot be read, and processes come and go.
LIST_PROCESSES = r"""
cd /proc
{ grep -sH -e '^[rw]char' -e '^State:.D' [0-9]*/io [0-9]*/status; grep -saH '' [0-9]*/cmdline; } | tr '\0' ' '
cat meminfo vmstat || true
"""

_MB = 2**20  # less is no progress: a clone that stands still may go on receiving a trickle of WAL
_LINE = re.compile(r"(?m)^(\d+)/(?:io:(rchar|wchar): |(status|cmdline):)(.*)")
_UNFLUSHED = re.compile(r"(?m)^(?:Dirty|Writeback): +(\d+) kB")
_PAGES_WRITTEN = re.compile(r"(?m)^nr_written (\d+)")
_STARTUP = re.compile(r"(postgres: (?:\S+: )?startup) +recovering [0-9A-F]{8}([0-9A-F]{16})")
_CHECKPOINTER = re.compile(r"postgres: (?:\S+: )?checkpointer\b")
_FLUSHING = re.compile(
    r"(\S*/)?(sync|pg_basebackup|pg_rewind|postgres .*--single)\b|postgres: (?:\S+: )?(startup|checkpointer)\b"
)
_PROGRAMS = {
    "clone": re.compile(r"(\S*/)?pg_basebackup\b"),
    "rewind": re.compile(r"(\S*/)?pg_rewind\b"),
    "WAL scan": re.compile(r"(\S*/)?pg_waldump\b"),
    "crash recovery": re.compile(r"(\S*/)?postgres .*--single\b"),
    "init scripts": re.compile(r"(\S*/)?(psql|pg_restore)\b"),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Process:
    """A process, and the bytes that it has read and written."""

    title: str
    read: int = 0
    written: int = 0
    waits_for_disk: bool = False


def parse(listing: str) -> list[Process]:
    """Return the processes in the output of `LIST_PROCESSES`."""
    found: dict[str, dict[str, str]] = {}
    for pid, counter, file, value in _LINE.findall(listing):
        found.setdefault(pid, {}).setdefault(counter or file, value)
    return [
        Process(
            title=fields.get("cmdline", ""),
            read=int(fields.get("rchar", 0)),
            written=int(fields.get("wchar", 0)),
            waits_for_disk="status" in fields,
        )
        for fields in found.values()
    ]


def of_processes(name: str, processes: Iterable[Process], kernel: str) -> list[Work]:
    """Return the work of a node, from its processes and the text of /proc/meminfo and /proc/vmstat."""
    processes = list(processes)
    return [*_of_programs(name, processes), *_of_server(name, processes), *_of_flush(name, processes, kernel)]


def _of_programs(name: str, processes: list[Process]) -> Iterator[Work]:
    for task, program in _PROGRAMS.items():
        running = [each for each in processes if program.match(each.title)]
        if (done := sum(max(each.read, each.written) for each in running)) >= _MB:
            yield Work(f"{task} of {name}", done // _MB, size(done), running[0].title)  # a dry run counts by itself


def _of_server(name: str, processes: list[Process]) -> Iterator[Work]:
    for process in processes:
        if startup := _STARTUP.match(process.title):
            # A clone is recovered twice, by servers with different titles.
            yield Work(f"recovery of {name}", int(startup[2], 16), f"WAL segment {startup[2].lstrip('0')}", startup[1])
        if _CHECKPOINTER.match(process.title) and process.written >= _MB:
            yield Work(
                f"checkpoints of {name}", process.written // _MB, f"{size(process.written)} written", uncertain=True
            )


def _of_flush(name: str, processes: list[Process], kernel: str) -> Iterator[Work]:
    """Yield the progress of a node's flush to disk.

    No counter of a process moves while it flushes, so those of the machine stand in.
    """
    waits = any(each.waits_for_disk and _FLUSHING.match(each.title) for each in processes)
    if waits and (written := _PAGES_WRITTEN.search(kernel)):
        unflushed = 1024 * sum(map(int, _UNFLUSHED.findall(kernel)))
        yield Work(f"flush of {name}", int(written[1]), f"the machine has {size(unflushed)} to write", uncertain=True)
