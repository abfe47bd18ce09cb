"""Parses the lines `rows` of `templates/backup/changes.awk`: how many rows a commit has written to each file. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from functools import cache
from typing import NamedTuple

from haop.model.lsn import Lsn


class RowAction(StrEnum):
    """What a commit has done to rows, with the script's letter for it."""

    DELETED = "d"
    UPDATED = "u"
    INSERTED = "i"
    MOVED = "m"  # by an update, to another partition; in that partition's file they count as inserted


class FileAction(NamedTuple):
    """One action on the rows in one file of a relation."""

    database: int
    filenode: int
    action: RowAction


@dataclass(slots=True)
class CountedCommit:
    lsn: Lsn
    time: datetime
    rows: Mapping[FileAction, int]


def parse(lines: Iterable[bytes]) -> Iterator[CountedCommit]:
    """Yield the commit of each line. Its counts are sorted, because awk prints them in any order.

    >>> [commit] = parse([b"rows 0/10 2024-05-01T10:00:00Z 5/16384/u/1 5/16384/d/70"])
    >>> [(each.filenode, each.action.name, rows) for each, rows in commit.rows.items()]
    [(16384, 'DELETED', 70), (16384, 'UPDATED', 1)]
    """
    file_action = cache(_parse_file_action)  # the millions of commits of a busy table repeat a few
    for line in lines:
        _, lsn, time, *counts = line.decode().split()
        rows = {}
        for each in sorted(counts):
            text, _, count = each.rpartition("/")
            rows[file_action(text)] = int(count)
        yield CountedCommit(Lsn.parse(lsn), datetime.fromisoformat(time), rows)


def _parse_file_action(text: str) -> FileAction:
    database, filenode, letter = text.split("/")
    return FileAction(int(database), int(filenode), RowAction(letter))
