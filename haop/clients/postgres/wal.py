"""Finds the end of a stopped server's WAL in its segments. Pure: the caller provides the function that reads them.

The format (xlog_internal.h, xlogrecord.h) and the rules (xlogreader.c) are those of each known version. A page header
contains the page's own address. Records can continue over pages; each has a checksum and the position of the previous
record. The WAL ends where a page has zeros or old content of a recycled segment.

If valid records follow after that end, the WAL is damaged there: a server writes its pages in order, so a server that
was killed leaves no records beyond the end. A power failure before a segment was flushed looks the same. A torn page
may have an old record exactly where the next one would start; its previous record is then older than all of this WAL.
"""

import struct
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import dropwhile

from google_crc32c import value as crc32c

from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.model.server import Fork
from haop.model.versions import VERSIONS, UnknownFormat

# Returns the bytes of a segment from an offset on, in chunks; nothing if the segment does not exist.
type Source = Callable[[str, int], Generator[bytes]]

_PAGE = struct.Struct("<HHIQI4x")  # magic, flags, timeline, address, remaining bytes of a record from the previous page
_LONG = struct.Struct("<QII")  # system identifier, segment size, page size; only on a segment's first page
_RECORD = struct.Struct("<I4xQBB2xI")  # length, position of the previous record, flags, resource manager, checksum
_MAGICS = frozenset(each.wal_magic for each in VERSIONS.values())
_CONTINUES, _IS_LONG, _OVERWRITES, _FLAGS = 1, 2, 8, 15
_CHECKSUMMED_BYTES = 20  # header bytes that the checksum covers; the checksum follows
_SWITCH = (0, 0x40)  # resource manager and flags of a record after which the rest of the segment is empty
_MAX_RECORD_BYTES = 1 << 30
# The search starts this many pages before the given position, where its record may begin; the first is usually enough.
_LOOKBACK_PAGES, _MAX_LOOKBACK_PAGES = 16, 4096
# After damage, the search covers the rest of the segment and this many pages of this many further segments.
# Pages in the middle of a long record do not count.
_LOOKAHEAD_PAGES, _LOOKAHEAD_SEGMENTS = 16, 3


class UnreadableWalError(HaopError):
    """The WAL cannot be read from the given position."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalLayout:
    """The system identifier of the WAL, its timelines, and the sizes of its segments and pages."""

    system: int  # the system identifier
    segment: int  # bytes
    page: int
    timeline: int
    forks: Sequence[Fork] = ()  # the end of each earlier timeline

    def name(self, number: int) -> str:
        """Return the file name of a segment. Its timeline is the newest one that started before the segment's end.

        >>> forks = (Fork(timeline=1, at=Lsn(0x1000028)),)
        >>> WalLayout(system=1, segment=2**24, page=8192, timeline=2, forks=forks).name(1)
        '000000020000000000000001'
        """
        timeline = self.timeline
        for fork in sorted(self.forks, key=lambda fork: -fork.timeline):
            if number < fork.at.position // self.segment:
                timeline = fork.timeline
        per_log = 2**32 // self.segment
        return f"{timeline:08X}{number // per_log:08X}{number % per_log:08X}"

    def names(self, start: Lsn, end: Lsn) -> list[str]:
        """Return the file names of the segments between two positions."""
        return [self.name(n) for n in range(start.position // self.segment, (end.position - 1) // self.segment + 1)]


@dataclass(frozen=True, slots=True)
class _Page:
    at: int
    content: bytes
    flags: int
    timeline: int
    magic: int
    remaining_length: int  # remaining bytes of a record from an earlier page

    @property
    def head(self) -> int:
        return 40 if self.flags & _IS_LONG else 24

    @property
    def first(self) -> int:
        """The position of the first record; after the page if no record begins on it."""
        return self.at + self.head + _aligned(self.remaining_length) if self.flags & _CONTINUES else self.at

    @property
    def begins_record(self) -> bool:
        return self.first < self.at + len(self.content)


class Wal:
    """The WAL of a stopped server."""

    def __init__(self, source: Source, layout: WalLayout) -> None:
        self._source = source
        self._layout = layout
        self._unknown_magic: int | None = None  # of a page that is valid otherwise

    def end(self, received: Lsn) -> Lsn:
        """Return the end of the last complete record, as a server reports it after replay.

        It may lie after damaged WAL.

        Only page headers are checked on the way; records are read only on the last page. If a record in between is
        damaged, replay stops before this end: see `has_record_at`.

        Args:
            received: the position up to which another server has received this WAL; it may lie within a record.

        Raises:
            UnreadableWalError: there is no readable WAL before or after that position.
            UnknownFormat: the WAL there is of a version that haop does not know.
        """
        end = self._end_reaching(received.position)
        seen = received.position if end is None else end
        while (beyond := self._next_valid_page(seen, end or 0)) is not None:
            pages = self._last_pages(beyond)
            end = self._walk(pages, 0, end or 0)
            seen = max(end, pages[-1].at + 1)
        if end is None and self._unknown_magic is not None:
            raise UnknownFormat("the WAL", f"magic number {self._unknown_magic:04X}")
        if end is None:
            raise UnreadableWalError(f"the WAL up to {received} is missing or damaged")
        return Lsn(end)

    def _end_reaching(self, at: int) -> int | None:
        """Return the end of the WAL that reaches a position; None if no WAL reaches it."""
        size = self._layout.page
        if at % self._layout.segment == 0 and (pages := self._last_pages(at)) and pages[0].at == at:
            return self._walk(pages, at)  # the previous segment may be removed
        start = max(at - 1, 0) // size * size
        segment = start - start % self._layout.segment
        earlier = range(segment, max(segment - _MAX_LOOKBACK_PAGES * size, 0) - 1, -self._layout.segment)
        for begin in (max(start - _LOOKBACK_PAGES * size, segment), *earlier):
            if pages := self._last_pages(begin):
                end = self._walk(pages, at)
                if pages[-1].at >= start or end >= at:
                    return end
                break
        # The empty rest of a switched segment may have torn pages; only its records show that the WAL continues.
        page_runs = (list(self._from_record(begin)) for begin in earlier)
        end = next((self._walk(run, at) for run in page_runs if run), 0)
        return end if end >= at else None

    def _next_valid_page(self, end: int, since: int) -> int | None:
        """Return the first page after the end of the WAL on which a complete record begins; None if there is none.

        The record before it began at `since` or later. Valid pages without a complete record may belong to a long
        record that the server was writing when it stopped.
        """
        size, segment = self._layout.page, self._layout.segment
        address = -(-end // size) * size
        for number in range(address // segment, address // segment + 1 + _LOOKAHEAD_SEGMENTS):
            rest = address // segment == number
            with closing(self._pages(self._layout.name(number), address % segment if rest else 0)) as contents:
                at, scanned = address if rest else number * segment, 0
                for content in contents:
                    page = self._valid_page(content, at, None)
                    if page and page.begins_record and self._record_begins(page.first, since):
                        return at
                    at += size
                    scanned += page is None or page.begins_record  # a long record may fill the first pages of a segment
                    if not rest and scanned == _LOOKAHEAD_PAGES:
                        break
        return None

    def has_record_at(self, at: Lsn) -> bool:
        """Return whether a complete record begins at a position where another one has ended."""
        return self._record_begins(at.position, 0)

    def _record_begins(self, at: int, since: int) -> bool:
        with closing(self._valid_pages(at // self._layout.page * self._layout.page)) as pages:
            return _Records(pages, at, 0, since).next() is not None

    def _walk(self, pages: list[_Page], known: int, since: int = 0) -> int:
        """Return the end of the last complete record on these pages, and on those of the next segment after a switch.

        The record before the first of them began at `since` or later.
        """
        while True:
            records = _Records(iter(pages), pages[0].first, known, since)
            while (kind := records.next()) is not None:
                if kind == _SWITCH:
                    break
            if kind is None:
                return records.at
            since = records.began
            following = -(-records.at // self._layout.segment) * self._layout.segment
            if not (pages := self._last_pages(following)):
                return following

    def _last_pages(self, address: int) -> list[_Page]:
        """Return the last valid page, and the pages before it back to the start of a record that may reach it."""
        kept: list[_Page] = []
        for page in self._from_record(address):
            if kept and kept[-1].begins_record:
                kept = [kept[-1]]
            kept.append(page)
        return kept

    def _from_record(self, address: int) -> Iterator[_Page]:
        """Yield the pages from an address on, starting with the first on which a record begins."""
        return dropwhile(lambda page: not page.begins_record, self._valid_pages(address))

    def _valid_pages(self, address: int) -> Generator[_Page]:
        """Yield the pages from an address on, as long as their headers are valid."""
        before: _Page | None = None
        while True:
            number, offset = divmod(address, self._layout.segment)
            with closing(self._pages(self._layout.name(number), offset)) as contents:
                for content in contents:
                    page = self._valid_page(content, address, before)
                    if not page:
                        return
                    yield page
                    before, address = page, address + self._layout.page
            if address % self._layout.segment or address == number * self._layout.segment + offset:
                return

    def _pages(self, name: str, offset: int) -> Generator[bytes]:
        size, rest = self._layout.page, b""
        with closing(self._source(name, offset)) as pieces:
            for piece in pieces:
                rest = rest + piece if rest else piece
                whole = len(rest) - len(rest) % size
                for begin in range(0, whole, size):
                    yield rest[begin : begin + size]
                rest = rest[whole:]

    def _valid_page(self, content: bytes, address: int, before: _Page | None) -> _Page | None:
        """Return the page if its header is valid for this address (XLogReaderValidatePageHeader); else None."""
        magic, flags, timeline, at, remaining_length = _PAGE.unpack_from(content)
        is_first = address % self._layout.segment == 0
        if at != address or flags & ~_FLAGS or bool(flags & _IS_LONG) != is_first:
            return None
        if magic not in _MAGICS:
            if before is None and magic > min(_MAGICS):  # else it is damaged
                self._unknown_magic = magic
            return None
        if timeline > self._layout.timeline or (before and (timeline < before.timeline or magic != before.magic)):
            return None
        expected = (self._layout.system, self._layout.segment, self._layout.page)
        page = _Page(at, content, flags, timeline, magic, remaining_length)
        return None if is_first and _LONG.unpack_from(content, _PAGE.size) != expected else page


class _Records:
    """Reads consecutive records from pages; the first record begins at a known position."""

    def __init__(self, pages: Iterator[_Page], at: int, known: int, since: int) -> None:
        self.at = at  # the end of the last complete record
        self.began = since  # its start; before the first read, the earliest possible start
        self._known = known  # another server has received the WAL up to here: no need to verify checksums
        self._pages = pages
        self._page = next(pages, None)
        self._chained = False  # whether a record has been read

    def next(self) -> tuple[int, int] | None:
        """Read the next record: its resource manager and flags, or None if no complete record follows."""
        while (page := self._page_of(self.at)) is not None:
            begin = max(self.at, page.at + page.head)
            offset = begin - page.at
            length = int.from_bytes(page.content[offset : offset + 4], "little")
            if not _RECORD.size <= length <= _MAX_RECORD_BYTES:
                return None
            body = page.content[offset : offset + length]
            end = begin + _aligned(length)
            while len(body) < length:
                if (page := self._page_of(page.at + len(page.content))) is None:
                    return None
                if page.flags & _OVERWRITES:  # the server crashed within this record and continued here with a new one
                    break
                if not page.flags & _CONTINUES or page.remaining_length != length - len(body):
                    return None
                body += page.content[page.head : page.head + page.remaining_length]
                end = page.at + page.head + _aligned(min(page.remaining_length, len(page.content)))
            else:
                return self._take(begin, end, body)
            self.at = page.at
        return None

    def _take(self, begin: int, end: int, body: bytes) -> tuple[int, int] | None:
        _, before, flags, manager, checksum = _RECORD.unpack_from(body)
        chained = before == self.began if self._chained else self.began <= before < begin
        if not chained or (end > self._known and crc32c(body[_RECORD.size :] + body[:_CHECKSUMMED_BYTES]) != checksum):
            return None
        self.began, self.at, self._chained = begin, end, True
        return manager, flags & 0xF0

    def _page_of(self, address: int) -> _Page | None:
        while self._page and self._page.at + len(self._page.content) <= address:
            self._page = next(self._pages, None)
        return self._page


def _aligned(length: int) -> int:
    return (length + 7) & ~7
