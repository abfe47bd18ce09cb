"""Finds the WAL in a data directory that is not in the history of the primary, and whether it has commits."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

SEGMENTS = "[0-9A-F]" * 24
_FORK = re.compile(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)", re.MULTILINE)
_END = re.compile(r"^WAL statistics between \S+ and ([0-9A-F]+/[0-9A-F]+):$", re.MULTILINE)
_COMMITS = re.compile(r"^Transaction/(?:COMMIT|COMMIT_PREPARED|PREPARE) +[1-9]", re.MULTILINE)


class Span(NamedTuple):
    """The part of a history that is on one timeline."""

    timeline: int
    begin: int
    end: int | None  # None: it is the current timeline


class Segment(NamedTuple):
    """A file in pg_wal, with the positions that it covers."""

    path: Path
    timeline: int
    begin: int
    end: int


class Diverged(NamedTuple):
    """WAL that a node has, and the primary has not."""

    timeline: int  # on which it begins
    begin: int
    end: int
    may_have_commits: bool  # also if it cannot be read
    segments: Sequence[Path]


def position(lsn: str) -> int:
    """Convert an LSN such as `0/16B3748` to a byte position."""
    high, low = lsn.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lsn_of(at: int) -> str:
    """Convert a byte position to an LSN such as `0/16B3748`."""
    return f"{at >> 32:X}/{at & 0xFFFFFFFF:X}"


def history(timeline: int, text: str) -> list[Span]:
    """The history of a timeline, from the text of its history file."""
    spans, begin = [], 0
    for parent, lsn in _FORK.findall(text):
        spans.append(Span(int(parent), begin, position(lsn)))
        begin = position(lsn)
    return [*spans, Span(timeline, begin, None)]


def outside(own: Sequence[Span], primary: Sequence[Span]) -> list[Span]:
    """The part of a node's history that is not in the primary's. Two timelines may have the same number."""
    for index, (ours, theirs) in enumerate(zip_longest(own, primary)):
        if ours is None or ours == theirs:
            continue
        if theirs is None or ours.timeline != theirs.timeline:
            return [*own[index:]]
        if theirs.end is not None and (ours.end is None or ours.end > theirs.end):
            return [ours._replace(begin=theirs.end), *own[index + 1 :]]
        return [*own[index + 1 :]]
    return []


def written_segments(folder: Path) -> list[Segment]:
    """The segments with WAL, in order. The first page of a recycled or preallocated one has another address."""
    found = []
    for path in sorted(folder.glob(SEGMENTS)):
        size = path.stat().st_size
        begin = (int(path.name[8:16], 16) << 32) + int(path.name[16:], 16) * size
        with path.open("rb") as file:
            address = int.from_bytes(file.read(16)[8:], sys.byteorder)
        if size and address == begin:
            found.append(Segment(path, int(path.name[:8], 16), begin, begin + size))
    return found


def own_history(segments: Sequence[Segment]) -> list[Span]:
    """Return the timeline history of the newest segment.

    The newest history file may be one that a standby has fetched and cannot follow.
    """
    newest = segments[-1]
    file = newest.path.with_name(f"{newest.timeline:08X}.history")
    return history(newest.timeline, file.read_text(encoding="utf-8", errors="replace") if file.exists() else "")


def find(bin_dir: Path, segments: Sequence[Segment], primary: Sequence[Span]) -> Diverged | None:
    """The WAL in these segments that the primary lacks; None if there is none."""
    spans = outside(own_history(segments), primary)
    if not (parts := [part for span in spans for part in _read(bin_dir, span, segments)]):
        return None
    return Diverged(
        timeline=parts[0].timeline,
        begin=parts[0].begin,
        end=parts[-1].end,
        may_have_commits=any(part.may_have_commits for part in parts),
        segments=[path for part in parts for path in part.segments],
    )


def _read(bin_dir: Path, span: Span, segments: Sequence[Segment]) -> Iterator[Diverged]:
    """Yield the WAL that the segments have within one span, if any, and whether it may have commits."""
    own = [each for each in segments if each.timeline == span.timeline and each.end > span.begin]
    if not (own := [each for each in own if span.end is None or each.begin < span.end]):
        return
    limit, paths = min(own[-1].end, span.end or own[-1].end), [each.path for each in own]
    unreadable = Diverged(span.timeline, span.begin, limit, may_have_commits=True, segments=paths)
    if own[0].begin > span.begin or own[-1].end - own[0].begin != sum(each.end - each.begin for each in own):
        yield unreadable  # a segment is missing
        return
    bounds = ["--start", lsn_of(span.begin), "--end", lsn_of(limit)]
    done = subprocess.run(
        [str(bin_dir / "pg_waldump"), "--stats=record", *bounds, str(paths[0]), str(paths[-1])],
        check=False,
        capture_output=True,
        text=True,
        errors="replace",
        env=_untranslated(),
    )
    found = _END.search(done.stdout)
    # 1 is the usual exit code, at the first invalid record. Without any record, the WAL ends before the span.
    if done.returncode not in {0, 1} or (not found and len(own) > 1):
        yield unreadable
    elif found:
        end = min(position(found[1]), limit)
        yield Diverged(span.timeline, span.begin, end, bool(_COMMITS.search(done.stdout)), paths)


def _untranslated() -> Mapping[str, str]:
    return {**os.environ, "LC_ALL": "C"}
