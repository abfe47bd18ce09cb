"""Reads a container's log past the NUL bytes that a power cut leaves in a file of Docker's driver json-file.

Docker stops at them, depending on its version without an error. It finds the last lines of a log by counting line
breaks, so these show whether an answer was complete. If it was not, haop reads the files.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

_TAILS = (4096, 1024, 256, 64, 16, 4, 1)
_RECORD = b'{"log":'  # begins each record; inside of one, quotes are escaped


def read_lines(containers: Containers, name: str, since: datetime | None) -> Iterator[str]:
    """Yield all lines of a container's log, or the lines since a time, also past damage."""
    newest = _tail(containers, name, 1, since)
    is_complete, count, held = False, 0, list[str]()
    for line in containers.log(name, since, follow=False):
        yield from held  # the last line may be Docker's error
        count, held = count + len(held), [line]
        is_complete = is_complete or _includes_newest([line], newest)
    yield from (
        held if is_complete or not (held or newest) else _read_past_damage(containers, name, since)[count:] or held
    )


def intact_tail(containers: Containers, name: str, most: int) -> tuple[int, list[str]]:
    """Return how many of a log's last lines Docker can be asked for, and those lines.

    The number is less than `most` if the log is damaged.
    """
    newest = _tail(containers, name, 1)
    for count in (most, *(each for each in _TAILS if each < most)):
        found = _tail(containers, name, count)
        if _includes_newest(found, newest) or (count == most and not (found or newest)):
            return count, found
    return len(newest), newest


def _includes_newest(found: list[str], newest: list[str]) -> bool:
    """Return whether the lines include the log's newest record, which may be only the end of a long line."""
    return bool(newest) and any(line.endswith(newest[-1]) for line in found)


def _tail(containers: Containers, name: str, count: int, since: datetime | None = None) -> list[str]:
    return [*containers.log(name, since, follow=False, last=count)]


def _read_past_damage(containers: Containers, name: str, since: datetime | None) -> list[str]:
    if since:  # as `haop status` asks; reading the files takes a temporary container
        count, _ = intact_tail(containers, name, _TAILS[0])
        if len(recent := _tail(containers, name, count, since)) < count:
            return recent
    has_times, files = containers.has_foreign_log(name), reversed([*_read_files(containers, name)])
    text = "".join(
        f"{time} {part}" if has_times else part for content in files for time, part in _parse_records(content, since)
    )
    return text.removesuffix("\n").split("\n") if text else []


def _read_files(containers: Containers, name: str) -> Iterator[bytes]:
    """Yield the contents of the log's files, the newest first. Only root could read them without Docker."""
    from haop.clients.docker.helpers import read_volume  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    found = containers.inspect(name)
    if not (found and found.get("LogPath") and found["HostConfig"]["LogConfig"]["Type"] == "json-file"):
        return
    path = PurePosixPath(found["LogPath"])
    for number in range(int(found["HostConfig"]["LogConfig"]["Config"].get("max-file", 1))):
        content = read_volume(containers, str(path.parent), f"{path.name}.{number}" if number else path.name)
        if content is None:
            return
        yield content


def _parse_records(content: bytes, since: datetime | None) -> Iterator[tuple[str, str]]:
    for part in content.split(_RECORD)[1:]:
        with suppress(KeyError, ValueError):  # the record that the cut has truncated
            record = json.loads(_RECORD + part.partition(b"\0")[0])
            if since is None or datetime.fromisoformat(record["time"]) >= since:
                yield record["time"], record["log"]
