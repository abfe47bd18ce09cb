"""Chooses the tables of an undo from the commits of its range, and counts the commits that are no mistakes. Pure."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import NamedTuple, TypeVar

from haop.backup.changes.bursts import Burst, is_modest, main_write
from haop.backup.changes.model import LARGE_OBJECTS, Kind, TableName, Transaction
from haop.backup.commit import Commit, CommitRange
from haop.backup.identifiers import format_table_name
from haop.errors import Refused
from haop.restore.rows.work import Work, name_of, named
from haop.restore.tables.successors import Successor

_Value = TypeVar("_Value")

_LISTING = "haop backup changes"
_FITTING = f"for the command that fits: {_LISTING}"
_COMMITS_NAMED = 3
_OF_TABLES = {
    Kind.DROPPED: "dropped",
    Kind.DROPPED_CHUNKS: "dropped chunks of",
    Kind.COLUMNS_CHANGED: "changed the columns of",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The options of `haop undo`."""

    commits: CommitRange
    tables: Sequence[TableName] = ()  # none: all that the commits changed
    database: str | None = None  # None: that of the commits
    only_deletes: bool = False  # only the commits of the range that deleted rows


@dataclass(slots=True)
class Commits:
    """The number of some commits, and the first few."""

    count: int = 0
    first: list[Commit] = field(default_factory=list)

    def add(self, other: Commits) -> None:
        self.count += other.count
        self.first = sorted([*self.first, *other.first], key=lambda each: each.lsn)[:_COMMITS_NAMED]

    def __str__(self) -> str:
        return ", ".join([*map(str, self.first), *["..."] * (self.count > len(self.first))])


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope(Work):
    """The tables that an undo compares, and the commits that it takes back."""

    commits: CommitRange
    began: datetime  # the time of the first commit
    ended: datetime  # of the last one
    only_deletes: bool
    unlinked: int  # large objects
    deleted: Mapping[int, int]  # by table: how many rows the commits have deleted
    mixed: Mapping[int, Collection[Kind]]  # of `staying`: the kinds of writes that the undone commits have made too
    emptied_others: Mapping[int, str]  # the tables that lost rows, and that --table leaves out
    others: Mapping[frozenset[Kind], Commits]  # the other commits that changed these tables, by what they did there
    repairs: Commits  # haop's own undos and moves back that changed these tables; in a range, they are other commits
    lost_parts: Sequence[str]  # the dropped views, and the tables that lost a constraint, an index or a trigger
    remarks: Sequence[str]
    # The tables that haop has brought back, by their earlier OIDs. The other fields have the live ones.
    successors: Mapping[int, Successor] = field(default_factory=dict)

    @property
    def other_commits(self) -> int:
        return sum(each.count for each in self.others.values())

    def live_oid(self, oid: int) -> int:
        """Return the OID that a table has today."""
        return self.successors[oid].oid if oid in self.successors else oid

    def with_earlier_oids(self, tables: Collection[int]) -> set[int]:
        """Return the OIDs of some live tables, with those that they had before haop brought them back."""
        return {*tables, *(oid for oid, each in self.successors.items() if each.oid in tables)}

    def with_successors(self, successors: Mapping[int, Successor]) -> Scope:
        """Return the scope for a database in which haop has brought back some tables."""
        scope = replace(self, successors=successors)

        def live(by_table: Mapping[int, _Value]) -> dict[int, _Value]:
            return {scope.live_oid(oid): value for oid, value in by_table.items()}

        return replace(
            scope,
            tables=live(self.tables),
            written=None if self.written is None else {*map(scope.live_oid, self.written)},
            renewed={*map(scope.live_oid, self.renewed)},
            doubtful={*map(scope.live_oid, self.doubtful)},
            staying=live(self.staying),
            deleted=live(self.deleted),
            mixed=live(self.mixed),
        )

    def undo_of(self, names: Iterable[str]) -> str:
        """Return the command that undoes the commits only in these tables, as far as they have names."""
        known = named(names)
        return self._undo(known) if known else _LISTING

    def undo_with(self, names: Iterable[str]) -> str:
        """Return the command that undoes the commits in these tables, too; in all, if one has no name."""
        tables = [*self.tables.values(), *names]
        return self._undo(tables if named(tables) == tables else ())

    def _undo(self, names: Iterable[str]) -> str:
        tables = (word for name in sorted(names) for word in ("--table", name))
        return self.command("undo", str(self.commits), *["--only-deletes"] * self.only_deletes, *tables)


class _Sieve:
    """Passes the commits of an undo on, and sums up what they have deleted, and what the others have written."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self.deleted = Counter[tuple[str | None, int | None]]()  # by database and table, as is `staying`
        self.staying: dict[tuple[str | None, int | None], set[Kind]] = defaultdict(set)
        self.ended: datetime | None = None
        self.unlinked = Counter[str | None]()  # large objects, by database
        self.written: dict[str | None, set[int | None]] = defaultdict(set)  # by database; None: an unknown table

    def passing(self, transactions: Iterable[Transaction]) -> Iterator[Transaction]:
        request = self._request
        for whole in transactions:
            each = replace(whole, changes=[change for change in whole.changes if change.table != LARGE_OBJECTS])
            self.unlinked[each.database] += sum(one.rows or 0 for one in whole.changes if one.table == LARGE_OBJECTS)
            if not each.changes:
                continue
            losses = [change for change in each.changes if change.kind in {Kind.DELETED, Kind.TRUNCATED}]
            if request.only_deletes and not any(
                change.table in request.tables or not request.tables for change in losses
            ):
                for change in each.changes:
                    self.staying[each.database, change.oid].add(change.kind)
                continue
            self.ended = each.time
            # The changes of a commit share their collections, which may have thousands of OIDs.
            shared = {id(change.written): change.written for change in each.changes}
            self.written[each.database].update((change.oid for change in each.changes), *shared.values())
            for change in losses:
                self.deleted[each.database, change.oid] += change.rows or 1
            if request.only_deletes:  # all of them are the mistake, however small
                yield replace(each, changes=[replace(change, is_minor=False) for change in each.changes])
            else:
                yield each


class _Effect(NamedTuple):
    oid: int | None
    kind: Kind


_Tally = dict[frozenset[_Effect], Commits]


class _Range(NamedTuple):
    database: str
    names: dict[int | None, str]  # by OID
    own: set[_Effect]  # of the mistake
    others: _Tally
    repairs: _Tally
    burst: Burst  # the first


def choose(request: Request, transactions: Iterable[Transaction], default_database: str) -> Scope:
    """Return the scope of an undo, from all commits of its range.

    The mistake is the first commit, the last one, and those that `haop backup changes` lists. Another commit is undone
    in the mistake's tables; if it deleted rows there, in all of its tables, because a delete cascades. A listed commit
    also counts as another one if it could be routine, or is no part of the first commit's burst. Only time joins a
    burst, so an update in it, and all that follows a leading update, may be another session's and counts too.
    A repair by haop always counts, unless it is the only commit.

    With `only_deletes`, the mistake is every commit that deleted rows, and the writes of the others stay.

    Raises:
        Refused: the commits changed no rows, or also the tables themselves.
    """
    sieve = _Sieve(request)
    database, names, own, others, repairs, burst = _read(request, sieve.passing(transactions))
    if request.only_deletes:
        others = repairs
    rows = {effect.oid for effect in own if effect.kind.is_of_rows}
    if request.tables:
        rows = _requested(request, names, {effect.oid for effects in (own, *others) for effect in effects})
    else:
        while cascades := _cascades(others, rows) - rows:
            rows |= cascades
    others = _touching(others, rows) or ({} if request.only_deletes else _touching(_leading_update(burst), rows))
    repairing = Commits()
    for commits in _by_kinds(repairs, rows).values():
        repairing.add(commits)
    kinds: dict[int | None, set[Kind]] = defaultdict(set)
    for effect in own.union(*others):
        kinds[effect.oid].add(effect.kind)
    emptied = {oid for oid, found in kinds.items() if found & {Kind.DELETED, Kind.TRUNCATED, Kind.DROPPED}}
    staying = {oid: sieve.staying[database, oid] for oid in rows if oid and (database, oid) in sieve.staying}
    written = {oid for oid in sieve.written[database] if oid}
    scope = Scope(
        title=str(request.commits),
        before=request.commits.first,
        commits=request.commits,
        began=burst.first.time,
        ended=sieve.ended or burst.last.time,
        only_deletes=request.only_deletes,
        unlinked=sieve.unlinked[database],
        deleted={oid: count for oid in rows if oid and (count := sieve.deleted[database, oid])},
        staying=staying,
        mixed={oid: both for oid, found in staying.items() if (both := found & kinds[oid])},
        database=database,
        is_default_database=database == default_database,
        tables={oid: names[oid] for oid in rows if oid},
        written=written if written == sieve.written[database] else None,
        renewed={oid for oid in rows if oid and _is_renewed(kinds[oid])},
        doubtful={oid for oid in rows if oid and _is_doubtful(kinds[oid])},
        emptied_others={oid: names[oid] for oid in emptied - rows if oid},
        others=_by_kinds(others, rows),
        repairs=repairing,
        lost_parts=[] if request.tables else sorted({names[oid] for oid, kind in own if not kind.is_of_rows}),
        remarks=[*_of_sessions(burst), *_of_other_tables([own] if request.tables else others, rows, names)],
    )
    changed = {effect for effect in own.union(*others) if effect.oid in rows or (effect in own and not request.tables)}
    changed |= {_Effect(oid, kind) for oid, found in staying.items() for kind in found}
    _require_only_rows(scope, changed, names)
    return scope


def _by_kinds(tally: _Tally, tables: Collection[int | None]) -> dict[frozenset[Kind], Commits]:
    """Return the commits that changed these tables, by what they did there."""
    found: dict[frozenset[Kind], Commits] = {}
    for effects, commits in tally.items():
        if kinds := frozenset(kind for oid, kind in effects if oid in tables):
            found.setdefault(kinds, Commits()).add(commits)
    return found


def _read(request: Request, transactions: Iterable[Transaction]) -> _Range:
    first, last = request.commits.first.lsn, request.commits.last.lsn
    database, names = request.database, dict[int | None, str]()
    own, others, repairs = set[_Effect](), _Tally(), _Tally()
    burst: Burst | None = None
    for each in transactions:
        is_end = each.commit.lsn in {first, last}
        if is_end and any(change.kind is Kind.DROPPED_DATABASE for change in each.changes):
            hint = f"create it again, and restore each of its schemas with --database, --schema and --before {first}"
            raise Refused(f"{each.commit} dropped a database, and an undo takes back only changes of rows", hint=hint)
        if not (database := database or each.database):
            raise Refused(f"the database of {each.commit} has no recorded name", hint="was it dropped since?")
        if each.database != database:
            if is_end and not request.database:
                hint = "undo the commits of one database at a time, with --database NAME"
                raise Refused(f"{first} is a commit in {database}, but {last} in {each.database}", hint=hint)
            continue
        # A table that was created in the range has no earlier rows to go back to.
        changes = [change for change in each.changes if change.created < first.position]
        for change in changes:
            names.setdefault(change.oid, name_of(change))
        effects = frozenset(_Effect(change.oid, change.kind) for change in changes)
        is_continuing = False
        if is_end or (each.is_listed and not each.is_repair):
            own |= effects
            if not burst:
                burst = Burst(each)
            elif is_continuing := burst.is_continued_by(each):
                burst.add(each)
        is_stray = burst and is_continuing and each.is_listed and Kind.UPDATED in map(main_write, (each, burst.first))
        if is_stray or (each.is_repair and first != last) or (not is_end and (not is_continuing or is_modest(each))):
            others.setdefault(effects, Commits()).add(Commits(1, [each.commit]))
        if each.is_repair:
            repairs.setdefault(effects, Commits()).add(Commits(1, [each.commit]))
    if not (database and burst):
        what, where = "deleted" if request.only_deletes else "changed", f" in the database {database}" * bool(database)
        raise Refused(f"{request.commits} {what} no rows{where}", hint=_FITTING)
    return _Range(database, names, own, others, repairs, burst)


def _touching(tally: _Tally, tables: Collection[int | None]) -> _Tally:
    return {effects: commits for effects, commits in tally.items() if any(each.oid in tables for each in effects)}


def _leading_update(burst: Burst) -> _Tally:
    """Return a burst's first commit if that is an update: what follows, such as a drop, may be the mistake."""
    first = burst.first
    if burst.commits == 1 or not first.is_listed or main_write(first) is not Kind.UPDATED:
        return {}
    return {frozenset(_Effect(change.oid, change.kind) for change in first.changes): Commits(1, [first.commit])}


def _of_sessions(burst: Burst) -> list[str]:
    """Return a warning if a burst has a large delete in a commit of its own, which any session may have made."""
    if burst.commits == 1 or not any(each.kind is Kind.DELETED and not each.is_minor for each in burst.changes):
        return []
    if len(burst.structural_commits) == burst.commits:
        return []
    commits = f"the {burst.commits:,} commits from {burst.first.commit} to {burst.last.commit}"
    return [f"{commits} may be of several sessions: check that all rows which the undo counts should return"]


def _requested(request: Request, names: Mapping[int | None, str], changed: Collection[int | None]) -> set[int | None]:
    wanted = [*map(format_table_name, request.tables)]
    known = sorted({names[oid] for oid in changed})
    if missing := [name for name in wanted if name not in known]:
        hint = f"changed tables: {', '.join(known) or 'none in this database'}"
        if named(known) != known:
            hint = "a changed table has no recorded name; leave out --table"
        raise Refused(f"{request.commits} did not change {', '.join(missing)}", hint=hint)
    return {oid for oid in changed if names[oid] in wanted}


def _cascades(others: Iterable[frozenset[_Effect]], tables: Collection[int | None]) -> set[int | None]:
    deleting = (each for each in others if any(kind is Kind.DELETED and oid in tables for oid, kind in each))
    return {oid for effects in deleting for oid, kind in effects if kind.is_of_rows}


def _is_renewed(kinds: Collection[Kind]) -> bool:
    return Kind.TRUNCATED in kinds or (Kind.DELETED in kinds and Kind.UPDATED not in kinds) or _is_doubtful(kinds)


def _is_doubtful(kinds: Collection[Kind]) -> bool:
    return Kind.TRUNCATED not in kinds and {Kind.DELETED, Kind.INSERTED, Kind.UPDATED} <= {*kinds}


def _of_other_tables(
    commits: Iterable[Collection[_Effect]], tables: Collection[int | None], names: Mapping[int | None, str]
) -> list[str]:
    left = sorted({names[oid] for effects in commits for oid, kind in effects if kind.is_of_rows and oid not in tables})
    return [f"the commits also changed {', '.join(left)}; those changes stay"] if left else []


def _require_only_rows(scope: Scope, effects: Collection[_Effect], names: Mapping[int | None, str]) -> None:
    if any(oid is None and kind.is_of_rows for oid, kind in effects):
        hint = "if you know the tables, give each with --table"
        raise Refused(f"{scope.commits} changed a table that haop cannot identify", hint=hint)
    if altered := {effect for effect in effects if effect.kind in _OF_TABLES}:
        what = ", ".join(sorted(f"{_OF_TABLES[kind]} {names[oid]}" for oid, kind in altered))
        hint = scope.table_restore({names[oid] for oid, _ in altered})
        if rest := scope.tables.keys() - {oid for oid, _ in altered}:
            hint += "; then, for the rows of the other tables: " + scope.undo_of(names[oid] for oid in rest)
        raise Refused(f"{scope.commits} {what}, and an undo takes back only changes of rows", hint=hint)
    if not scope.tables:
        raise Refused(f"{scope.commits} changed no rows in the database {scope.database}", hint=_FITTING)
