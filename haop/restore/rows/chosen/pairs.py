"""Puts the rows of a recovered state beside the live rows that have their keys."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from haop.clients.postgres.connection import BoundedConnection
from haop.errors import Refused
from haop.restore.rows import migration
from haop.restore.rows.chosen import primary
from haop.restore.rows.chosen.journal import END, Version
from haop.restore.rows.chosen.kept import StoredValues
from haop.restore.rows.chosen.state import EarlierTable, State
from haop.restore.rows.tables import Column, Table, describe


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Shape:
    """An earlier table and its live form. Places count the earlier columns."""

    then: EarlierTable
    now: Table
    matches: Sequence[Column | None]  # by place
    key: Sequence[int]
    writable: Sequence[int]  # the places whose values can return
    # For a column that was dropped since, and is there again or will be: the values that nobody has written.
    unwritten: Mapping[int, Collection[str | None]]

    def places(self, names: Collection[str]) -> list[int]:
        """Return the places of the columns that have or had these names, and whose values can return."""
        pairs = ((place, self.then.columns[place], self.matches[place]) for place in self.writable)
        return [place for place, then, now in pairs if then.name in names or (now and now.name in names)]


@dataclass(frozen=True, slots=True)
class Pair:
    """A row as it was, and the live row with its key."""

    shape: Shape
    old: Sequence[bytes]
    live: Sequence[bytes] | None  # in the earlier columns
    is_back: bool = False  # it was deleted, and the live row is the one that haop has brought back
    commits: int = 0  # of the application, whose changes separate the two

    @property
    def identity(self) -> tuple[object, ...]:
        """What the row has in common with itself in another state."""
        return (self.shape.then.oid, *(self.old[place] for place in self.shape.key))

    def differences(self, places: Sequence[int] | None = None) -> list[int]:
        """Return the places in which the live row has another value."""
        live, chosen = self.live or self.old, self.shape.writable if places is None else places
        return [place for place in chosen if self.old[place] != live[place]]


@dataclass(frozen=True, slots=True)
class Pairs:
    """All rows that a state has kept."""

    rows: Mapping[Version, Pair]
    unusable: Mapping[int, str]  # by file: why the rows of a table cannot return


def dropped_columns(state: State) -> list[str]:
    """Return the columns of --column that the live table lacks.

    Raises:
        Refused: the table did not have a column in that state.
    """
    question, dropped = state.question, []
    if not (both := next(((a, b) for a in question.members for b in state.tables.values() if a.oid == b.oid), None)):
        return []  # no partition of that time is left, which `read` reports
    table, then = both
    pairs = [*zip(then.columns, migration.match(table, then.columns), strict=True)]
    for name in question.columns:
        found = [now for earlier, now in pairs if name in {earlier.name, now and now.name}]
        if not found:
            hint = f"its columns then: {', '.join(each.name for each in then.columns)}"
            raise Refused(f"{question.table} had no column {name} in that state", hint=hint)
        if found[0] and found[0].generated:
            raise Refused(f"the column {name} is generated", hint="name the columns from which it is computed")
        if not found[0]:
            dropped.append(name)
    return dropped


def with_columns(table: Table, state: State, names: Collection[str]) -> Table:
    """Return a live table as it will be when it has these columns again."""
    earlier = (
        column for then in state.tables.values() if then.oid == table.oid and then.is_chosen for column in then.columns
    )
    added = [
        Column(
            name=each.name,
            number=each.number,
            type=each.type,
            stored_as=None,
            collation=None,
            is_required=False,
            is_fixed=False,
            generated=None,
            is_virtual=False,
        )
        for each in earlier
        if each.name in names
    ]
    return replace(table, columns=[*table.columns, *added])


def read(link: BoundedConnection, state: State, dropped: Collection[str]) -> Pairs:
    """Look up the live rows of a state's rows. Only their keys are sent."""
    by_file, rows, unusable = defaultdict[int, list[Version]](list), dict[Version, Pair](), dict[int, str]()
    for version in state.rows:
        by_file[version.file].append(version)
    earlier = [state.tables[file] for file in by_file]
    described = describe(link, {table.root for table in earlier}, {table.oid for table in earlier})
    live = {table.oid: table for table in described.tables}
    for file, versions in by_file.items():
        then = state.tables[file]
        if not (table := live.get(then.oid)):
            unusable[file] = "was dropped or detached since"
        elif not (shape := _shape(link, state, then, table, dropped)):
            unusable[file] = "has no primary key and no unique index on NOT NULL columns, or had none then"
        else:
            rows |= zip(versions, _pairs(link, state, shape, table, versions), strict=True)
    return Pairs(rows, unusable)


def _shape(
    link: BoundedConnection, state: State, then: EarlierTable, table: Table, dropped: Collection[str]
) -> Shape | None:
    whole = with_columns(table, state, dropped)
    matches = migration.match(whole, then.columns)
    places = {each.name: place for place, each in enumerate(matches) if each}
    if not table.key or any(term.left not in places for term in table.key):
        return None
    unwritten: dict[int, Collection[str | None]] = {}
    for place, now in enumerate(matches):
        if now and now.number != then.columns[place].number:
            unwritten[place] = primary.unwritten(link, table, now)
        elif now and now not in table.columns:
            unwritten[place] = {None}
    return Shape(
        then=then,
        now=whole,
        matches=matches,
        key=[places[term.left] for term in table.key],
        writable=[place for place, each in enumerate(matches) if each and not each.generated],
        unwritten=unwritten,
    )


def _pairs(link: BoundedConnection, state: State, shape: Shape, table: Table, rows: Sequence[Version]) -> list[Pair]:
    asked = state.question.columns
    places = shape.places(asked) if asked and shape.then.is_chosen and not table.children else shape.writable
    columns = {place: each for place in places if (each := shape.matches[place]) and each in table.columns}
    columns |= {place: table.column(term.left) for place, term in zip(shape.key, table.key, strict=True)}
    olds, journal = [StoredValues(state.rows, row) for row in rows], state.journal
    pairs, keys = [Pair(shape, old, None) for old in olds], ([old[at] for at in shape.key] for old in olds)
    repairs = journal.repairs(state.schemas_file, [shape.then.file])
    for index, version, values in primary.rows(link, table, [*columns.values()], keys):
        found, fate = dict(zip(columns, values, strict=True)), state.fate(rows[index])
        live = [found.get(place, primary.NULL) for place in range(len(shape.matches))]
        is_back = bool(fate.deletion and repairs and journal.is_brought_back(version, fate.deletion, repairs))
        writes = [*fate.writes[-1:], *journal.past(version, END)] if is_back else fate.writes
        pairs[index] = Pair(shape, olds[index], live, is_back, len({each.lsn for each in writes} - repairs))
    return pairs
