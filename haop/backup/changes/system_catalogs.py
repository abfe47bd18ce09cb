"""Follows the rows of one database's system catalogs through the WAL, and knows the names at a position. Pure.

An update record has the old and the new ctid of a row, so one list that shows any version of the row identifies it. A
name is known only from a list to the next possible rename, in both directions. Positions are LSNs, as numbers.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from haop.backup.changes.names import FIRST_USER_OID, Entry, SystemCatalog


class Record(NamedTuple):
    """A line `record` of `templates/backup/changes.awk`."""

    order: int
    xid: int
    database: int
    action: str
    number: int  # an OID for "lock" and "drop-database", else a filenode
    catalog: int = 0
    old: str = "-"
    new: str = "-"


@dataclass(slots=True, eq=False)
class Row:
    """A row of a system catalog, through all its versions."""

    oid: int | None = None  # of a column: that of its table
    created: int | None = None  # the commit that inserted it
    is_table: bool | None = None  # as far as the WAL shows; a temporary table is one, too
    table: Row | None = None  # of a column: the relation that it was deleted with
    name: str | None = None  # of a column, from a list until its next update
    updated: int | None = None  # of a column: the last commit that updated it
    is_dropped: bool = False  # of a column: a list shows that its last update has dropped it
    is_rebuilt: bool = False  # of an index: REINDEX CONCURRENTLY has put another in its place

    @property
    def has_no_file(self) -> bool:
        """Whether the relation is new in this WAL, and is temporary or has no storage of its own."""
        return self.created is not None and self.oid is None


@dataclass(slots=True)
class _Version:
    row: Row
    xmin: int | None = None
    xmax: int | None = None


def precedes(xid: int, other: int) -> bool:
    """Return whether a transaction ID is older than another; they wrap around.

    >>> precedes(5, 6), precedes(6, 6), precedes(2**32 - 1, 3)
    (True, False, True)
    """
    return (xid - other) % 2**32 >= 2**31


class DatabaseCatalogs:
    """The rows of one database's system catalogs, as the WAL and the lists of names show them."""

    def __init__(self) -> None:
        self.files: dict[int, Row] = {}  # the relation of each filenode
        self.rewritten_at: dict[int, int] = {}  # by filenode: the commit that copied a table's rows into that file
        self.relations: dict[int, Row] = {}  # by OID, those that the WAL shows something of
        self.last_use: dict[int, int] = {}  # the last position at which a table was locked or listed
        self.listed: list[int] = []  # the positions at which a list was true
        self.entries: dict[tuple[int, int], list[tuple[int, Entry]]] = {}  # by catalog and OID
        self._kinds: dict[int, str] = {}
        self._versions: dict[tuple[int, str], _Version] = {}
        self._supposed: dict[tuple[int, str], Entry] = {}
        self._rewrites: dict[int, list[int]] = defaultdict(list)
        self._removed_files: set[int] = set()
        self._uncertain: list[tuple[int, int, Row, Collection[int] | None]] = []
        self._breaks: dict[tuple[int, int], list[int]] = defaultdict(list)

    def track(self, record: Record, position: int) -> Row:
        """Record an insert, update or delete of the commit at a position, and return its catalog row."""
        if record.action == "insert":
            row = Row(created=position)
        else:
            row = self._delete(record.number, record.old, record.xid)
        if record.action != "delete":
            self._versions[record.number, record.new] = _Version(row, record.xid)
        return row

    def _delete(self, file: int, ctid: str, xid: int) -> Row:
        """Record that a transaction has deleted or updated the row version at a ctid, and return its row."""
        version = self._versions.get((file, ctid))
        if version is None or version.xmax is not None:
            version = self._versions[file, ctid] = _Version(Row())
        version.xmax = xid
        return version.row

    def rewrite(self, catalog: int, position: int, removed_files: Collection[int]) -> None:
        """Record a VACUUM FULL of a system catalog. Its rows then have other ctids, which only the next list shows."""
        self._rewrites[catalog].append(position)
        self._removed_files.update(removed_files)

    def mark_uncertain(self, catalog: int, position: int, row: Row, locked: Collection[int] | None) -> None:
        """Record that a commit may have renamed a row's object or, with pg_inherits, changed its parent.

        The object is one of `locked`.
        """
        self._uncertain.append((catalog, position, row, locked))

    def learn(self, entry: Entry, position: int) -> None:
        """Remember an object's name from a snapshot of names, and give its OID to the catalog rows at its ctids.

        A commit just before the snapshot may have outdated the entry.
        """
        versions = [self._identify(entry, ctid, xmin) for ctid, xmin in entry.versions]
        if entry.catalog is SystemCatalog.ATTRIBUTE:
            for version, name in zip(versions, entry.columns, strict=False):
                if version and version.xmax is None:
                    version.row.name, version.row.is_dropped = name, name is None
            return
        if entry.catalog is SystemCatalog.CLASS:
            self._kinds[entry.oid] = entry.kind
            self.files[entry.file] = Row(entry.oid)
        if versions[0] and versions[0].xmax is None and entry.catalog_file not in self._removed_files:
            self.entries.setdefault((entry.catalog, entry.oid), []).append((position, entry))
            self.last_use[entry.oid] = position

    def suppose(self, entry: Entry) -> None:
        """Keep a relation of a snapshot that may be outdated, until the WAL confirms it."""
        self._supposed[entry.catalog_file, entry.versions[0][0]] = entry

    def confirm(self, record: Record, locked: Collection[int], position: int) -> None:
        """Learn a supposed relation if a commit has locked it, and changes its row of pg_class at the supposed ctid."""
        entry = self._supposed.pop((record.number, record.old), None)
        if (
            entry
            and record.action != "insert"
            and entry.oid in locked
            and (entry.catalog, entry.oid) not in self.entries
        ):
            self.learn(entry, position - 1)

    def _identify(self, entry: Entry, ctid: str, xmin: int) -> _Version | None:
        key = entry.catalog_file, ctid
        version = self._versions.get(key)
        # The WAL does not show the ctids of new columns, so one may have taken the place of a dead version.
        if version is None or (version.xmin != xmin and version.xmax and precedes(version.xmax, xmin)):
            version = self._versions[key] = _Version(Row())
        if version.xmin not in {None, xmin}:
            return None
        version.xmin, version.row.oid = xmin, entry.oid
        if entry.catalog is SystemCatalog.CLASS:
            self.relations.setdefault(entry.oid, version.row)
        return version

    def is_table(self, oid: int) -> bool | None:
        """Return whether a relation is a table of the application; None if that is unknown."""
        if oid < FIRST_USER_OID:
            return False
        if oid in self._kinds:
            return self._kinds[oid] in {"r", "p"}
        return self.relations[oid].is_table if oid in self.relations else None

    def is_view(self, oid: int) -> bool:
        return self._kinds.get(oid) in {"v", "m"}

    def created(self, oid: int) -> int | None:
        """Return the position of the commit that created a relation; None if that was before the WAL that was read."""
        return self.relations[oid].created if oid in self.relations else None

    def is_partitioned(self, oid: int) -> bool:
        return self._kinds.get(oid) == "p"

    def relation_of(self, file: int) -> Row:
        """Return the pg_class row of the relation that has a filenode; without an OID if that is unknown.

        The first file of a relation has its OID as filenode.
        """
        return self.files.get(file) or Row(None if self.is_table(file) is None else file)

    def is_listed_before(self, position: int) -> bool:
        """Return whether a snapshot of the database's table names was recorded at or before a WAL position."""
        return bool(self.listed) and self.listed[0] <= position

    def is_listed_after(self, position: int, catalog: int | None = None) -> bool:
        """Return whether a snapshot of the database's table names was recorded after a WAL position.

        With `catalog`, the snapshot must have that system catalog's ctids as they were at the position.
        """
        at = bisect_right(self.listed, position)
        return at < len(self.listed) and not _any_between(self._rewrites[catalog or 0], position, self.listed[at])

    def finish(self) -> list[int]:
        """Resolve the possible renames, and return the WAL positions at which a name or a parent may change.

        Call this before asking for names.
        """
        for catalog, position, row, locked in self._uncertain:
            listed_in = SystemCatalog.CLASS if catalog == SystemCatalog.INHERITS else catalog
            if row.oid:
                suspects = [row.oid]
            else:
                possible = [oid for kind, oid in self.entries if kind == listed_in] if locked is None else locked
                suspects = [oid for oid in possible if not self.is_followed(listed_in, oid, position)]
            for oid in suspects:
                self._breaks[catalog, oid].append(position)
        return sorted({*self.listed, *(position + 1 for _, position, _, _ in self._uncertain)})

    def is_followed(self, catalog: int, oid: int, position: int) -> bool:
        """Return whether a change of this object's row at that position would have been identified."""
        return any(
            not _any_between(self._rewrites[catalog], min(at, position), max(at, position))
            for at, _ in self._around(catalog, oid, position)
        )

    def _around(self, catalog: int, oid: int, position: int) -> Sequence[tuple[int, Entry]]:
        entries = self.entries.get((catalog, oid), [])
        index = bisect_right(entries, position, key=lambda each: each[0])
        return entries[max(index - 1, 0) : index + 1]

    def _unchanged(self, catalog: int, oid: int, position: int, breaks: Sequence[int]) -> Entry | None:
        for at, entry in self._around(catalog, oid, position):
            if not _any_between(breaks, min(at, position), max(at, position)):
                return entry
        return None

    def named(self, catalog: int, oid: int, position: int) -> Entry | None:
        """Return an entry with the name that the object had just before the commit at that position."""
        return self._unchanged(catalog, oid, position, self._breaks.get((catalog, oid), ()))

    def last_listed(self, catalog: int, oid: int, position: int) -> Entry | None:
        """Return an object's last entry in the snapshots of names up to a WAL position; None if it has none."""
        return next((entry for at, entry in self._around(catalog, oid, position) if at <= position), None)

    def ancestry(self, oid: int, position: int) -> list[int]:
        """Return a table, and the tables above it: partitioned tables, parents, or its hypertable."""
        found: list[int] = []
        while oid and oid not in found:
            found.append(oid)
            entry = self._unchanged(
                SystemCatalog.CLASS, oid, position, self._breaks.get((SystemCatalog.INHERITS, oid), ())
            )
            oid = entry.parent if entry else 0
        return found


def _any_between(positions: Sequence[int], first: int, end: int) -> bool:
    return bisect_left(positions, first) < bisect_left(positions, end)
