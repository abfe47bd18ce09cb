"""The audit trail on disk: `events.jsonl`, one line per event, and its rotated files.

Three files, the newest first. New events go to `events.jsonl`. When it exceeds its limit, it is renamed to
`events.jsonl.1`. Of everything older, `events.jsonl.2` keeps only the events that explain an incident: promotions,
moves, upgrades, restores, adoptions, gaps of the archive, drills. These events are never deleted.
"""

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from datetime import datetime
from pathlib import Path
from typing import IO, Any

from haop.core.state.records.operations import EVENTS, PERMANENT_EVENTS, ROTATED_EVENTS
from haop.system import files
from haop.system.files import sync_folder

LIMIT = 4 * 2**20
# First words of the actions that are kept for ever; the prefix "guard" does not count.
PERMANENT_ACTIONS = frozenset({
    "init", "adopt", "failover", "switchover", "reinstate", "fence", "rejoin", "rebuild", "drill", "change", "doctor",
    "down", "salvage", "promotion", "kept", "lost", "kill", "acknowledge", "restore", "keep", "promote", "move",
    "upgrade", "protect", "other", "archive", "hand-over", "handed", "superseded", "Reinstate", "choose", "recover",
    "remove", "replace", "refill",
})  # fmt: skip
# Their first words also begin routine actions of the guard.
_PERMANENT_COMMANDS = frozenset({"follow", "follow --stop", "stop removed node"})

Values = dict[str, Any]


def append(records: Path, values: Values) -> None:
    """Append an event durably; rotates the file if it exceeds its limit."""
    line = (json.dumps(values) + "\n").encode()
    if not records.is_dir():  # not its parents: the project's folder may have been renamed
        records.mkdir(mode=0o755, exist_ok=True)
        sync_folder(records.parent)
    while not _try_append(records, line):
        pass


def _try_append(records: Path, line: bytes) -> bool:
    """Append a line, and return whether it is stored: two rotations may have removed the file since it was opened."""
    with EVENTS.path(records).open("a+b") as trail:
        size = trail.tell()
        is_truncated = size > 0 and os.pread(trail.fileno(), 1, size - 1) != b"\n"
        trail.write(b"\n" + line if is_truncated else line)
        trail.flush()
        os.fsync(trail.fileno())
        if size == 0:
            sync_folder(records)
        if trail.tell() > LIMIT:
            with suppress(OSError):  # the event is written; a file that is too long is not an error
                _rotate(records, trail.fileno())
        return os.fstat(trail.fileno()).st_nlink > 0


def oldest_first(records: Path, since: datetime | None = None) -> Iterator[Values]:
    """Yield the events, the oldest first, optionally only from the time `since`.

    Lines that a crash truncated are skipped.
    """
    with ExitStack() as stack:
        for file in reversed(_open_files(records, stack)):
            file.seek(0 if since is None else files.offset_after_older(file, lambda line: _is_older(line, since)) or 0)
            yield from (each for line in file if (each := _parse_line(line)) and (since is None or each["at"] >= since))


def newest_first(records: Path) -> Iterator[Values]:
    """Yield all events, the newest first, reading only as far as needed."""
    with ExitStack() as stack:
        for file in _open_files(records, stack):
            yield from (each for line in files.newest_first(file) if (each := _parse_line(line)))


def _open_files(records: Path, stack: ExitStack) -> list[IO[bytes]]:
    """Open the audit trail's files, the newest first, and no file twice even if a rotation happens meanwhile."""
    found: dict[int, IO[bytes]] = {}
    for entry in (EVENTS, ROTATED_EVENTS, PERMANENT_EVENTS):
        with suppress(FileNotFoundError):
            file = stack.enter_context(entry.path(records).open("rb"))
            found.setdefault(os.fstat(file.fileno()).st_ino, file)
    return [*found.values()]


def _parse_line(line: bytes) -> Values | None:
    try:
        values: Values = json.loads(line.rpartition(b"\0")[2])  # a power cut leaves NUL bytes before the next line
        return {**values, "at": datetime.fromisoformat(values["at"])}
    except ValueError, TypeError, KeyError:
        return None


def _is_older(line: bytes, since: datetime) -> bool | None:
    values = _parse_line(line)
    return None if values is None else bool(values["at"] < since)


def _rotate(records: Path, descriptor: int) -> None:
    """Rotate the current file, after saving the permanent events of the previously rotated file.

    Safe to repeat after a crash: no line is kept twice.
    """
    fcntl.flock(descriptor, fcntl.LOCK_EX)  # released when the descriptor is closed
    current, rotated, permanent = EVENTS.path(records), ROTATED_EVENTS.path(records), PERMANENT_EVENTS.path(records)
    if not os.path.samestat(os.fstat(descriptor), current.stat()):
        return  # another haop has just done it
    with ExitStack() as stack:
        source = stack.enter_context(rotated.open("rb")) if rotated.exists() else None
        if source:
            known = permanent.read_bytes().splitlines(keepends=True) if permanent.exists() else []
            old = set(known)
            temporary = permanent.with_name(f"{permanent.name}.new")
            with temporary.open("wb") as file:
                file.writelines(known)
                file.writelines(line for line in source if line not in old and _is_permanent(line))
                file.flush()
                os.fsync(file.fileno())
            temporary.replace(permanent)
            sync_folder(records)  # before the source of these lines is replaced
        current.replace(rotated)
        sync_folder(records)
        if source:
            with permanent.open("ab") as file:  # lines that another haop wrote to the rotated file meanwhile
                file.writelines(line for line in source if _is_permanent(line))
                file.flush()
                os.fsync(file.fileno())


def _is_permanent(line: bytes) -> bool:
    action = str((_parse_line(line) or {}).get("action", ""))
    return action in _PERMANENT_COMMANDS or action.removeprefix("guard ").partition(" ")[0] in PERMANENT_ACTIONS
