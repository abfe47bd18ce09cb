"""Follows rows through the archived WAL, by the ctids of their versions.

The lines of `templates/backup/versions.awk` grow with the WAL, so they are kept in a temporary SQLite database.
"""

import sqlite3
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import lru_cache
from itertools import takewhile
from typing import NamedTuple

from haop.backup import choice
from haop.backup.changes import start
from haop.backup.commit import Commit, Histories
from haop.backup.repository import Repository
from haop.backup.service import BackupService
from haop.model.lsn import Lsn

END = 2**63 - 1  # later than any position
_OFFSETS = 65536  # of a block, in a place
_MARGIN = 4 * 2**20  # of WAL before a position, for the commits that have run up to it
_EPOCH = datetime.fromtimestamp(0, UTC)
_MICROSECOND = timedelta(microseconds=1)
_SCHEMA = """
    PRAGMA journal_mode = off;
    CREATE TABLE records (xid integer, kind text, file integer, old integer, new integer);
    CREATE TABLE commits (xid integer PRIMARY KEY, lsn integer, time integer);"""
_INDEXES = """
    CREATE INDEX by_old ON records (file, old) WHERE old > 0;
    CREATE INDEX by_new ON records (file, new) WHERE new > 0;
    CREATE TABLE totals AS
        SELECT lsn, time, file, kind, count(*) AS rows FROM records JOIN commits USING (xid) GROUP BY lsn, file, kind;
    CREATE INDEX by_commit ON totals (lsn);"""
_WRITES = "SELECT lsn, time, records.rowid, kind, file, old, new FROM records CROSS JOIN commits USING (xid) WHERE"
_ENDING = f"{_WRITES} file = ? AND old = ? AND old > 0 AND lsn > ? AND records.rowid > ? ORDER BY records.rowid LIMIT 1"
# A record of several inserts names only their block, where it may as well have put other rows. So it comes second.
_BEGINNING = (
    f"{_WRITES} file = ? AND new = ? AND new > 0 AND lsn <= ? AND records.rowid < ? ORDER BY records.rowid DESC LIMIT 1"
)


class Kind(StrEnum):
    INSERTED = "i"
    UPDATED = "u"
    DELETED = "d"
    MOVED = "m"  # to another partition; the WAL does not say where


class Version(NamedTuple):
    """Where a version of a row is stored."""

    file: int
    place: int  # its ctid, as a number

    @classmethod
    def parse(cls, file: int, ctid: bytes) -> Version:
        block, offset = map(int, ctid[1:-1].split(b","))
        return cls(file, block * _OFFSETS + offset)

    @property
    def ctid(self) -> str:
        return "({},{})".format(*divmod(self.place, _OFFSETS))


version_at = lru_cache(maxsize=4096)(Version)  # A million writes and references share most of their objects.


class Write(NamedTuple):
    """A committed change of one row. Writes sort in the order of their commits."""

    lsn: int  # of the commit
    time: datetime
    number: int  # of its record, in the order of the WAL
    kind: Kind
    old: Version
    new: Version


class Total(NamedTuple):
    """How many rows of a file a commit has written in one way."""

    lsn: int
    time: datetime
    file: int
    kind: Kind
    rows: int


@dataclass(frozen=True, slots=True)
class Fate:
    """What became of a row after a moment."""

    writes: Sequence[Write]  # the last one of each commit
    is_lost: bool  # the WAL does not tell the rest, as after VACUUM FULL or TRUNCATE

    @property
    def deletion(self) -> Write | None:
        return self.writes[-1] if self.writes and self.writes[-1].kind is Kind.DELETED else None

    @property
    def has_moved(self) -> bool:
        """Whether an update has put the row into another partition, which has changed its key."""
        return bool(self.writes) and self.writes[-1].kind is Kind.MOVED

    @property
    def may_be_gone(self) -> bool:
        return self.is_lost or self.deletion is not None


class Journal:
    """The versions of one database's rows, from a position of the current history on."""

    def __init__(self, service: BackupService, found: Repository, database: int, files: Collection[int]) -> None:
        """`files` are those that the tables have today."""
        self._service, self._found, self._database, self.files = service, found, database, files
        self._records = sqlite3.connect("", check_same_thread=False)
        self.since = END  # the commits after this position are known
        self.is_whole = False  # up to the primary's last commit
        self.fate = lru_cache(maxsize=4096)(self._fate)
        self._last_birth = lru_cache(self._find_last_birth)

    def close(self) -> None:
        self._records.close()

    def commit(self, lsn: int) -> Commit:
        """Return the commit at a position, as commands take it."""
        return Histories(self._found).commit(Lsn(lsn), self._found.history.timeline_at(Lsn(lsn)))

    def extend(self, position: int) -> None:
        """Read the WAL from a little before a position on, unless that is done.

        Raises:
            HaopError: the backup service has failed.
        """
        found, size = self._found, self._found.segment_bytes
        if position >= self.since:
            return
        self.close()
        self.fate.cache_clear()
        self._last_birth.cache_clear()
        self._records, self.since, self.is_whole = sqlite3.connect("", check_same_thread=False), position, False
        self._records.executescript(_SCHEMA)
        for wal in choice.wal_runs(found, found.history):
            if wal.segments and wal.segments[0][1] <= position // size <= wal.segments[-1][1]:
                opened = start.with_open_transactions(self._service, wal, position, size).start
                before = Lsn(max(position - _MARGIN, 0) // size * size)  # a switched segment ends in zeros
                part = start.starting_at(wal, max(wal.start, min(opened, before)), size)
                lacks_end = choice.lost_tail_reason(found, part, self._read(part))
                self.is_whole = found.health.complete and not (wal.gap or lacks_end)
        self._records.executescript(_INDEXES)

    def _read(self, wal: choice.WalRun) -> Lsn:
        rest, end = b"", wal.start

        def receive(chunk: bytes) -> None:
            nonlocal rest, end
            text, _, rest = (rest + chunk).rpartition(b"\n")
            records = []
            for words in map(str.split, text.decode().splitlines()):
                if words[0] == "commit":
                    lsn, time = Lsn.parse(words[1]), _microseconds(datetime.fromisoformat(words[2]))
                    commits = [(xid, lsn.position, time) for xid in words[3:] if not (wal.limit and lsn >= wal.limit)]
                    self._records.executemany("INSERT INTO commits VALUES (?, ?, ?)", commits)
                elif words[0] in {"read", "end"}:
                    end = Lsn.parse(words[2])
                else:
                    records.append(words)
            self._records.executemany("INSERT INTO records VALUES (?, ?, ?, ?, ?)", records)

        self._service.stream(("versions", str(wal.start), ",".join(wal.runs), f"database {self._database}"), receive)
        return end

    def _fate(self, version: Version, position: int) -> Fate:
        """Return what became of the version that was visible at a position."""
        writes, number = list[Write](), 0
        while write := self._one(_ENDING, *version, position, number):
            if writes and writes[-1].lsn == write.lsn:
                writes.pop()
            writes.append(write)
            if write.kind is not Kind.UPDATED:
                return Fate(writes, is_lost=write.kind is Kind.MOVED)
            version, number = write.new, write.number
        return Fate(writes, is_lost=not self.is_whole or version.file not in self.files)

    def past(self, version: Version, position: int, number: int = END) -> Iterator[Write]:
        """Yield the writes that led to the version which was visible at a position, the last one first.

        `number` is that of a record which the version precedes.
        """
        while True:
            write = self._one(_BEGINNING, *version, position, number)
            # An earlier tenant of the place has ended before this version began.
            if not write or self._has_ended(write, position, number):
                block = version.place | (_OFFSETS - 1)
                write = self._one(_BEGINNING, version.file, block, position, number)
            if not write:
                return
            yield write
            if write.kind is Kind.INSERTED:
                return
            version, number = write.old, write.number

    def _has_ended(self, write: Write, position: int, number: int) -> bool:
        end = self._one(_ENDING, *write.new, 0, write.number)
        return bool(end and end.lsn <= position and end.number < number)

    def past_of(self, write: Write) -> Iterator[Write]:
        """Yield the earlier writes of the row that a write has changed, the last one first."""
        return self.past(write.old, write.lsn, write.number)

    def origin(self, write: Write, position: int) -> Version | None:
        """Return the version that a write's row had at an earlier position; None if it was inserted later."""
        *_, first = write, *takewhile(lambda each: each.lsn > position, self.past_of(write))
        return None if first.kind is Kind.INSERTED else first.old

    def writes(self, kinds: Collection[Kind], files: Collection[int], first: int, last: int) -> Iterator[Write]:
        """Yield such writes of the commits from `first` to `last`, the last record first."""
        where = f"instr(?, kind) AND file IN ({','.join(map(str, files))}) AND lsn BETWEEN ? AND ?"
        found = self._records.execute(f"{_WRITES} {where} ORDER BY records.rowid DESC", ("".join(kinds), first, last))
        return map(_write, found)

    def totals(self, since: datetime, until: datetime) -> list[Total]:
        """Return what the commits of a period have written, the first commit first."""
        period = _microseconds(since), _microseconds(until)
        found = self._records.execute("SELECT * FROM totals WHERE time BETWEEN ? AND ? ORDER BY lsn", period)
        return [*map(_total, found)]

    def first_since(self, time: datetime) -> int:
        """Return the position of the first commit at a time or later."""
        ((lsn,),) = self._records.execute("SELECT min(lsn) FROM totals WHERE time >= ?", (_microseconds(time),))
        return int(lsn or END)

    def first_after(self, position: int) -> Total:
        """Return the first commit after a position that has written a row; there must be one."""
        return _total(self._records.execute("SELECT * FROM totals WHERE lsn > ? ORDER BY lsn", (position,)).fetchone())

    def repairs(self, schemas_file: int, files: Collection[int]) -> set[int]:
        """Return the commits of haop's own undos in these files: they create and drop a schema, and write rows."""
        each = "SELECT lsn FROM totals WHERE"
        query = (
            f"{each} file = ?1 AND kind = 'i' INTERSECT {each} file = ?1 AND kind = 'd'"
            f" INTERSECT {each} file IN ({','.join(map(str, files))})"
        )
        return {lsn for (lsn,) in self._records.execute(query, (schemas_file,))}

    def is_brought_back(self, live: Version, deletion: Write, repairs: Collection[int]) -> bool:
        """Return whether one of haop's repairs has inserted a live row, and can have meant no later row than this."""
        birth = self.birth(live, END)
        return birth in repairs and birth > deletion.lsn >= self._last_birth(live.file, birth, frozenset(repairs))

    def birth(self, version: Version, position: int, number: int = END) -> int:
        """Return the commit that has inserted a row; 0 if the journal begins later. See `past`."""
        return max((each.lsn for each in self.past(version, position, number) if each.kind is Kind.INSERTED), default=0)

    def _find_last_birth(self, file: int, until: int, repairs: frozenset[int]) -> int:
        """Return the last commit, repairs aside, that has inserted a row which was deleted up to a position."""
        births = (self.birth(each.old, each.lsn, each.number) for each in self.writes([Kind.DELETED], [file], 0, until))
        return max((each for each in births if each not in repairs), default=0)

    def _one(self, query: str, *values: int) -> Write | None:
        found = self._records.execute(query, values).fetchone()
        return _write(found) if found else None


def _write(found: tuple[int, int, int, str, int, int, int]) -> Write:
    lsn, time, number, kind, file, old, new = found
    lsn, committed, of_kind, file = _shared(lsn, time, kind, file)
    return Write(lsn, committed, number, of_kind, version_at(file, old), version_at(file, new))


@lru_cache(maxsize=4096)
def _shared(lsn: int, time: int, kind: str, file: int) -> tuple[int, datetime, Kind, int]:
    """Return the same objects for all writes of a commit in a file."""
    return lsn, _time(time), Kind(kind), file


def _total(found: tuple[int, int, int, str, int]) -> Total:
    lsn, time, file, kind, rows = found
    return Total(lsn, _time(time), file, Kind(kind), rows)


def _microseconds(time: datetime) -> int:
    return (time - _EPOCH) // _MICROSECOND


def _time(microseconds: int) -> datetime:
    return _EPOCH + microseconds * _MICROSECOND
