"""Decides where reading begins, and with which names and settings."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain

from haop.backup.changes import frameworks, names
from haop.backup.changes.model import FEW_ROWS, LARGE_OBJECTS_OID, Query
from haop.backup.changes.names import SHARED, Entry, NameList, SystemCatalog
from haop.backup.changes.system_catalogs import precedes
from haop.backup.choice import WalRun
from haop.backup.repository import History
from haop.backup.service import BackupService
from haop.model.lsn import Lsn

_MOST_SEGMENTS = 16  # of one step backwards


def lists_from(lists: Sequence[NameList], history: History, lowest: int, position: int) -> tuple[int, list[NameList]]:
    """Return the last WAL position at which all table names are known, and the snapshots of names from there on.

    The position is between `lowest` and `position`.
    """
    own = []
    for each in lists:
        if history.has(each.timeline, Lsn(each.position)):
            end = history.end_of(each.timeline)
            own.append(replace(each, checked=min(each.checked, end.position)) if end else each)
    index = sum(each.position <= position for each in own)
    if index and own[index - 1].checked >= lowest:
        index -= 1
        position = min(position, own[index].checked)
    if index == len(own):
        return position, []
    whole = names.merged(own[: index + 1])
    first = replace(own[index], position=max(position, own[index].position), is_whole=True, entries=whole)
    return position, [first, *own[index + 1 :]]


def unproven_relations(lists: Sequence[NameList], history: History, lowest: int) -> list[Entry]:
    """Return the relations of the snapshots of names that the WAL from `lowest` on does not connect to.

    These are the last one before that WAL, and those that were ahead of the standby at a failover.
    """
    earlier: list[NameList] = []
    ahead: dict[int, list[Entry]] = {}  # by timeline
    for each in lists:
        if not history.has(each.timeline, Lsn(each.position)):
            if history.end_of(each.timeline):
                ahead.setdefault(each.timeline, each.entries)
        elif each.checked < lowest:
            earlier.append(each)
    entries = chain(names.merged(earlier), *ahead.values())
    return [each for each in entries if each.catalog is SystemCatalog.CLASS]


def with_open_transactions(service: BackupService, wal: WalRun, position: int, size: int) -> WalRun:
    """Return the WAL from the start of the oldest transaction that was open at a position.

    A DELETE may have run for hours.
    """
    last, back = position // size, 2
    oldest: int | None = None  # the ID of that transaction
    while True:
        part = tuple(each for each in wal.segments if last - back <= each[1] <= last)
        if back == 2 and part[0] == wal.segments[0]:
            return wal
        printed = service.run("running", str(Lsn(part[0][1] * size)), *replace(wal, segments=part).runs)
        for lsn, new, running in reversed([*map(str.split, printed.splitlines())]):
            if Lsn.parse(lsn).position <= position:
                oldest = oldest or int(running)
                if not precedes(oldest, int(new)):
                    return starting_at(wal, Lsn.parse(lsn), size)
        if part[0] == wal.segments[0]:
            return wal
        last, back = part[0][1], min(back * 2, _MOST_SEGMENTS)  # one segment again, for a record that spans two


def starting_at(wal: WalRun, start: Lsn, size: int) -> WalRun:
    """Return the WAL from `start` on; `size` is the bytes of a segment."""
    return replace(wal, start=start, segments=tuple(each for each in wal.segments if each[1] >= start.position // size))


def awk_settings(query: Query, lists: Sequence[NameList]) -> Iterator[str]:
    """Yield the lines that tell `changes.awk` which system catalogs, files and row counts to report."""
    catalogs = {each.value for each in SystemCatalog}
    yield from (f"catalogue {oid}" for oid in catalogs)
    relations = [entry for each in lists for entry in each.entries if entry.catalog is SystemCatalog.CLASS]
    yield from {
        f"file {SHARED if each.oid == SystemCatalog.DATABASE else each.database}/{each.file} {each.oid}"
        for each in relations
        if each.oid in catalogs
    }
    if query.commits:
        yield "least 0"
        return
    if query.has_all_writes:
        yield "least 1"
        return
    if not query.tables:
        yield f"least {FEW_ROWS}"
        yield from {f"watch {each.database}/{LARGE_OBJECTS_OID}" for each in relations}
        records = (each for each in relations if each.kind == "r" and frameworks.is_bookkeeping(each.name))
        yield from {f"follow {each.database}/{number}" for each in records for number in (each.oid, each.file)}
        return
    asked = {name for _, name in query.tables}
    tables = {(each.database, each.oid) for each in relations if each.name in asked}
    while more := {(each.database, each.oid) for each in relations if (each.database, each.parent) in tables} - tables:
        tables |= more
    # "new" covers a table's later files. Each TRUNCATE makes one, and they would not fit on a command line.
    first_files = {(each.database, each.oid): each.file for each in reversed(relations)}
    files = tables | {(database, first_files[database, oid]) for database, oid in tables}
    yield from (f"least {FEW_ROWS}", "watch new", *(f"watch {database}/{file}" for database, file in files))
