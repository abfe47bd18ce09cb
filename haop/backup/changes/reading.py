"""Reads consecutive WAL through `backup.sh changes`, whose output `templates/backup/changes.awk` describes."""

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import count
from typing import IO

from haop.backup.changes.effects import Effects, Interpreter
from haop.backup.changes.names import SHARED, Key, NameList, SystemCatalog
from haop.backup.changes.system_catalogs import DatabaseCatalogs, Record
from haop.backup.choice import WalRun
from haop.backup.service import BackupService
from haop.errors import HaopError
from haop.model.lsn import Lsn


class _PeriodRead(Exception):
    """Ends the script early."""


class Reading:
    """One pass over consecutive WAL, which collects its transactions and the history of the system catalogs."""

    def __init__(self, wal: WalRun, lists: Sequence[NameList], rows: IO[bytes], until: datetime | Lsn | None) -> None:
        """Prepare the pass; `rows` is an empty file for the script's row counts, which grow with the WAL."""
        self.wal, self.rows = wal, rows
        self.catalogs: dict[int, DatabaseCatalogs] = defaultdict(DatabaseCatalogs)
        self.transactions: list[Effects] = []
        self.additions: list[Effects] = []  # of the commits that have created or renamed a table or an index
        self.first_commit: datetime | None = None
        self.last_commit: datetime | None = None
        self.end = wal.start
        self.unreadable: str | None = None  # the name of the segment at which reading has ended
        self.fault = ""  # of that segment: "damaged" or "missing"
        self.is_finished = False  # the end of the WAL, or of the period, was reached
        self._lists, self._until = deque(lists), until
        self._last_list: NameList | None = None
        self._schemas: set[Key] = set()  # of that list: a database without any could not be read
        self._past_until: int | None = None
        self._open: dict[str, list[Record]] = defaultdict(list)
        self._order = count()
        self._rest = b""

    def run(self, service: BackupService, settings: Sequence[str], advance: Callable[[Lsn], None]) -> None:
        """Read the archived WAL through the backup service, and collect what it shows in this object.

        The results are in `transactions` and `catalogs`, and the row counts in the file `rows`. `advance` gets each LSN
        reached, to show progress. Raises `HaopError` if the script fails or stops early.
        """

        def receive(chunk: bytes) -> None:
            before = self.end
            *lines, self._rest = (self._rest + chunk).split(b"\n")
            for line in lines:
                if line.startswith(b"rows "):
                    self.rows.write(line + b"\n")
                else:
                    self._parse(line.decode(errors="replace"))
            if self.end != before:
                advance(self.end)

        with suppress(_PeriodRead):
            service.stream(("changes", str(self.wal.start), ",".join(self.wal.runs), *settings), receive)
        if not self.is_finished:
            raise HaopError(f"reading the WAL has stopped at {self.end}", hint="check it: haop backup verify")

    def _parse(self, line: str) -> None:
        match line.split():
            case ["record", xid, database, action, number, *row]:
                catalog, old, new = row or ("0", "-", "-")
                self._open[xid].append(
                    Record(next(self._order), int(xid), int(database), action, int(number), int(catalog), old, new)
                )
            case ["commit", lsn, time, *rest]:
                at = rest.index("/")
                self._commit(Lsn.parse(lsn), datetime.fromisoformat(time), rest[:at], {*map(int, rest[at + 1 :])})
            case ["abort", *xids]:
                for xid in xids:
                    self._open.pop(xid, None)
            case ["first", time]:
                self.first_commit = datetime.fromisoformat(time)
            case ["read", time, lsn]:
                self._advance(time, lsn)
                self._stop_after_period()
            case ["end", time, lsn, *unreadable]:
                self._advance(time, lsn)
                self.is_finished = True
                if unreadable:
                    self.unreadable, self.fault = unreadable

    def _advance(self, time: str, lsn: str) -> None:
        self.last_commit = None if time == "-" else datetime.fromisoformat(time)
        self.end = Lsn.parse(lsn)
        self.learn_lists(self.end.position)

    def _stop_after_period(self) -> None:
        """End the reading once it has passed the period and the next list of names.

        That list may still name the period's tables.
        """
        if isinstance(self._until, Lsn):
            if self.end <= self._until:
                return
        elif not (self._until and self.last_commit and self.last_commit > self._until):
            return
        self._past_until = self._past_until or self.end.position
        last = self._last_list
        if not self._lists or (last and max(last.position, last.checked) >= self._past_until):
            self.is_finished = True
            raise _PeriodRead

    def _commit(self, lsn: Lsn, time: datetime, xids: Sequence[str], removed_files: set[int]) -> None:
        if self.wal.limit and lsn >= self.wal.limit:
            return
        self.learn_lists(lsn.position)
        by_database: dict[int, list[Record]] = defaultdict(list)
        for record in sorted(record for xid in xids for record in self._open.pop(xid, ())):
            by_database[record.database].append(record)
        for database, records in by_database.items():
            effects = Effects(database=database, position=lsn.position, time=time, removed_files=removed_files)
            if Interpreter(self.catalogs[database], effects).run(records):
                self.transactions.append(effects)
            if (effects.has_addition or effects.has_rename) and not effects.is_repair:
                self.additions.append(effects)

    def learn_lists(self, position: float) -> None:
        """Add the recorded snapshots of database, schema and table names up to a WAL position to `catalogs`.

        All commits before that position must have been read.
        """
        while self._lists and self._lists[0].position <= position:
            names = self._last_list = self._lists.popleft()
            if names.is_whole:
                self._schemas.clear()
            self._schemas.difference_update(names.removed)
            for entry in names.entries:
                self.catalogs[entry.database].learn(entry, names.position)
                if entry.catalog is SystemCatalog.NAMESPACE:
                    self._schemas.add(entry[:3])
            for database in {SHARED, *(database for _, database, _ in self._schemas)}:
                self.catalogs[database].listed += [names.position, max(names.position, names.checked)]
