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
cat meminfo
"""

_MB = 2**20  # less is no progress: a clone that stands still may go on receiving a trickle of WAL
_LINE = re.compile(r"(?m)^(\d+)/(?:io:(rchar|wchar): |(status|cmdline):)(.*)")
_UNFLUSHED = re.compile(r"(?m)^(?:Dirty|Writeback): +(\d+) kB")
_STARTUP = re.compile(r"(postgres: (?:\S+: )?startup) +recovering [0-9A-F]{8}([0-9A-F]{16})")
_CHECKPOINTER = re.compile(r"postgres: (?:\S+: )?checkpointer\b")
_FLUSHING = re.compile(r"(\S*/)?sync\b|postgres: (?:\S+: )?(startup|checkpointer)\b")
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

    pid: int
    title: str
    read: int = 0
    written: int = 0
    waits_for_disk: bool = False


def parse(listing: str) -> list[Process]:
    """The processes in the output of `LIST_PROCESSES`."""
    found: dict[str, dict[str, str]] = {}
    for pid, counter, file, value in _LINE.findall(listing):
        found.setdefault(pid, {}).setdefault(counter or file, value)
    return [
        Process(
            pid=int(pid),
            title=fields.get("cmdline", ""),
            read=int(fields.get("rchar", 0)),
            written=int(fields.get("wchar", 0)),
            waits_for_disk="status" in fields,
        )
        for pid, fields in found.items()
    ]


def of_processes(name: str, processes: Iterable[Process], meminfo: str) -> list[Work]:
    """The work of a node, from its processes and the text of /proc/meminfo."""
    processes = list(processes)
    unflushed = 1024 * sum(map(int, _UNFLUSHED.findall(meminfo)))
    return [*_of_programs(name, processes), *(work for each in processes for work in _of_server(name, each, unflushed))]


def _of_programs(name: str, processes: list[Process]) -> Iterator[Work]:
    for task, program in _PROGRAMS.items():
        done = sum(max(each.read, each.written) for each in processes if program.match(each.title))
        if done >= _MB:
            yield Work(f"{task} of {name}", done // _MB, size(done))


def _of_server(name: str, process: Process, unflushed: int) -> Iterator[Work]:
    if startup := _STARTUP.match(process.title):
        # A clone is recovered twice, by servers with different titles.
        yield Work(f"recovery of {name}", int(startup[2], 16), f"WAL segment {startup[2].lstrip('0')}", startup[1])
    if _CHECKPOINTER.match(process.title) and process.written >= _MB:
        yield Work(f"checkpoints of {name}", process.written // _MB, f"{size(process.written)} written")
    if process.waits_for_disk and _FLUSHING.match(process.title):
        yield Work(f"flush of {name}", -unflushed // _MB, f"{size(unflushed)} left", str(process.pid))
