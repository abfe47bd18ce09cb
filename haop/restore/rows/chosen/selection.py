"""Decides which rows return, which columns go back, and what stays away. Pure."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from haop.restore.request import Consent
from haop.restore.rows.chosen import primary, runs
from haop.restore.rows.chosen.journal import Version, Write
from haop.restore.rows.chosen.kept import Reference
from haop.restore.rows.chosen.pairs import Pair, Pairs
from haop.restore.rows.chosen.state import State
from haop.restore.rows.chosen.steps import Step, is_shared


class Doubt(Enum):
    """Why some rows do not return as they were, or may not."""

    DELETED = auto()  # --column brings no row back
    OTHER_KEY = auto()  # the row lives, but no longer has its key
    UNFOLLOWED = auto()  # a live row has the key and other values, and the WAL does not say that it is the same row
    WRITTEN_SINCE = auto()  # a nearby commit has changed a column, and so has another one
    KEPT = auto()  # a column that was dropped has got a value since
    OLD_VALUES = auto()  # later work has given the row its earlier values again
    LATER_WORK = auto()  # the row was changed by several commits, or later than other matching rows


@dataclass(frozen=True, slots=True)
class Entry:
    """A row that goes back."""

    pair: Pair
    after: Sequence[bytes] | None = None  # None: it returns. Else the undo sets the columns in which this differs


@dataclass(slots=True)
class Selection:
    """The result of `select`."""

    entries: dict[Version, Entry] = field(default_factory=dict)
    others: dict[Version, Entry] = field(default_factory=dict)  # dependents that went at another time, without consent
    parents: dict[Version, Entry] = field(default_factory=dict)  # missing ones, without consent
    doubts: dict[Doubt, list[Pair]] = field(default_factory=lambda: defaultdict(list))
    staying: set[str] = field(default_factory=set)  # the columns of WRITTEN_SINCE
    unusable: Counter[int] = field(default_factory=Counter)  # rows by file; see `Pairs.unusable`


def select(
    state: State, pairs: Pairs, consent: Consent, nearby: Collection[int], steps: Mapping[Version, Sequence[Step]]
) -> Selection:
    """Return what becomes of a state's rows. `nearby` are the commits that have written its further rows."""
    selector = _Selector(state, pairs, consent)
    gone = [row for row in state.matches if selector.add_match(row)]
    selector.add_later_work(gone, steps)
    for row in state.further:
        selector.add_further(row, nearby, steps.get(row))
    for row in gone:
        selector.add_family(runs.family_of_match(state, row))
    selector.add_parents()
    return selector.result


class _Selector:
    def __init__(self, state: State, pairs: Pairs, consent: Consent) -> None:
        self._state, self._pairs, self._consent, self.result = state, pairs, consent, Selection()
        self._seen: set[Version] = set()  # among the unusable rows
        self._changed: list[Version] = []  # the matching rows that live, and get earlier values

    def add_match(self, row: Version) -> bool:
        """Add a matching row, and return whether it was deleted."""
        columns, fate, doubts = self._state.question.columns, self._state.fate(row), self.result.doubts
        if not (pair := self._pair(row)):
            return fate.deletion is not None
        is_gone, consent = self._is_gone(row) and not fate.has_moved, self._consent
        if pair.is_back and consent.other_deletes and not (consent.nearby_deletes or columns):
            return True  # this state is only for the dependents that went earlier, and has older values of the row
        if is_gone and not pair.is_back:
            if columns:
                doubts[Doubt.DELETED].append(pair)
            else:
                self._add_return(row, self.result.entries)
        elif pair.live:
            self._add_change(row, pair, pair.live)
        else:
            doubts[Doubt.OTHER_KEY].append(pair)
        return is_gone and not columns

    def _add_change(self, row: Version, pair: Pair, live: Sequence[bytes]) -> None:
        columns, fate, doubts = self._state.question.columns, self._state.fate(row), self.result.doubts
        places, unwritten = pair.differences(pair.shape.places(columns) if columns else None), pair.shape.unwritten
        if kept := [
            at
            for at in places
            if at in unwritten and primary.text(live[at], pair.shape.then.encoding) not in unwritten[at]
        ]:
            doubts[Doubt.KEPT].append(pair)
        if places := [at for at in places if at not in kept]:
            self.result.entries[row] = _change(pair, places)
            if fate.is_lost and not {*places} <= unwritten.keys():
                doubts[Doubt.UNFOLLOWED].append(pair)
            elif not {*places} <= unwritten.keys():
                self._changed.append(row)
        elif not (columns or kept) and pair.commits == len(fate.writes) > 1 and not fate.deletion:
            doubts[Doubt.OLD_VALUES].append(pair)

    def add_later_work(self, returning: Collection[Version], steps: Mapping[Version, Sequence[Step]]) -> None:
        """Note the changed rows that may lose more than the mistake, which is taken to be the first run of writes."""
        fate, entries = self._state.fate, self.result.entries
        # Later commits have written only other columns of these rows.
        spared = {row for row in self._changed if row in steps and _is_result(entries[row], steps[row][0])}
        last = {
            row: fate(row).writes[:1] if row in spared else fate(row).writes[-1:]
            for row in (*returning, *self._changed)
            if row in entries
        }
        writes = [write for ends in last.values() for write in ends]
        first = {*runs.chained(writes, {min(writes)})} if writes else set()
        for row in self._changed:
            if (entries[row].pair.commits > 1 and row not in spared) or not first.issuperset(last[row]):
                self.result.doubts[Doubt.LATER_WORK].append(entries[row].pair)

    def add_further(self, row: Version, commits: Collection[int], steps: Sequence[Step] | None) -> None:
        fate = self._state.fate(row)
        if not (pair := self._pair(row)):
            return
        if fate.deletion and fate.deletion.lsn in commits:
            self._add_return(row, self.result.entries)
        elif not (fate.deletion or pair.live):
            self.result.doubts[Doubt.OTHER_KEY].append(pair)
        elif pair.live and not fate.deletion:
            places, staying = pair.differences(), list[int]()
            if steps:
                places, staying = _own_places(pair, pair.live, steps)
            elif fate.is_lost or is_shared(self._state, row, commits):
                places, staying = [], places
            if places:
                self.result.entries[row] = _change(pair, places)
            if staying:
                self.result.doubts[Doubt.WRITTEN_SINCE].append(pair)
                self.result.staying |= {pair.shape.then.columns[at].name for at in staying}

    def add_family(self, family: runs.Family) -> None:
        entries, run = self.result.entries, {each.lsn for each in family.run}
        elsewhere = entries if self._consent.other_deletes else self.result.others
        for row, write in family.deleted.items():
            if self._is_gone(row):
                self._add_return(row, entries if write and write.lsn in run else elsewhere)
        for reference, write in family.released.items():
            if self._is_gone(reference.parent) and not self._is_gone(reference.child):
                end = self._state.fate(reference.parent).deletion
                if write and end and end.lsn in run:
                    if write.lsn in run:  # else the row had left its parent before the mistake
                        self._add_reference(reference, write, entries)
                elif not write or (end and write.lsn == end.lsn):
                    self._add_reference(reference, write, elsewhere)

    def add_parents(self) -> None:
        """Add the rows that are gone, and to which the rows so far would refer."""
        result = self.result
        waiting, seen = [*result.entries], set[Version]()
        while waiting:
            row = waiting.pop()
            for parent in self._needed(row, result.entries.get(row) or result.parents[row]):
                if parent in seen or parent in result.entries or not (pair := self._pairs.rows.get(parent)):
                    continue
                seen.add(parent)
                if not self._is_gone(parent):
                    if pair.differences():
                        result.doubts[Doubt.UNFOLLOWED].append(pair)
                    continue
                # If another row has its key, the undo finds that conflict, and keeps the children from that row.
                may_return = self._consent.parents and not (self._state.question.columns and pair.shape.then.is_chosen)
                group = result.entries if may_return or pair.live else result.parents
                self._add_return(parent, group)
                if parent in group and not pair.live:
                    waiting.append(parent)
        for row in [row for row in result.others if row in result.entries or row in result.parents]:
            del result.others[row]

    def _needed(self, row: Version, entry: Entry) -> Iterator[Version]:
        for reference in self._state.rows.references_from(row):
            places = entry.pair.shape.places(reference.columns)
            if not entry.after or any(entry.after[at] != entry.pair.old[at] for at in places):
                yield reference.parent

    def _pair(self, row: Version) -> Pair | None:
        if row not in self._pairs.rows and row not in self._seen:
            self._seen.add(row)
            self.result.unusable[row.file] += 1
        return self._pairs.rows.get(row)

    def _is_gone(self, row: Version) -> bool:
        fate, pair = self._state.fate(row), self._pairs.rows.get(row)
        return bool(fate.deletion) or (fate.is_lost and not (pair and pair.live))

    def _add_return(self, row: Version, group: dict[Version, Entry]) -> None:
        if not (pair := self._pair(row)):
            return
        # If a parent has nothing but its key, nothing shows that the live row is the same one.
        is_recognizable = not pair.shape.now.children or len(pair.shape.writable) > len(pair.shape.key)
        if not (pair.is_back or (pair.live and is_recognizable and not pair.differences())):
            group[row] = Entry(pair)

    def _add_reference(self, reference: Reference, write: Write | None, group: dict[Version, Entry]) -> None:
        """Add a reference that a delete has cleared. If it has another value today, the undo finds a conflict."""
        row, fate = reference.child, self._state.fate(reference.child)
        if not ((pair := self._pair(row)) and pair.live):
            return
        if not (places := pair.differences(pair.shape.places(reference.columns))):
            return
        is_untouched = not fate.is_lost and fate.writes[-1:] == [write]
        if all(pair.live[at] == primary.NULL for at in places) or (reference.sets_default and is_untouched):
            # With the only write since, a trigger's updated_at goes back, too.
            values = {
                at: pair.live[at] for at in (pair.differences() if is_untouched and len(fate.writes) == 1 else places)
            }
        elif write:
            values = dict.fromkeys(places, primary.NULL)
        else:
            return
        after = (group[row].after if row in group else None) or pair.old
        group[row] = Entry(
            pair, [values.get(at, value) if value == pair.old[at] else value for at, value in enumerate(after)]
        )


def _is_result(entry: Entry, step: Step) -> bool:
    """Return whether the values that an entry overwrites are those that a step has written."""
    return all(
        now in (old, written) for old, now, written in zip(entry.pair.old, entry.after or (), step.after, strict=True)
    )


def _own_places(pair: Pair, live: Sequence[bytes], steps: Sequence[Step]) -> tuple[list[int], list[int]]:
    """Return the places that only these steps have changed, and those that other commits have changed as well."""
    own, shared = list[int](), list[int]()
    for at in (at for at in pair.shape.writable if any(each.before[at] != each.after[at] for each in steps)):
        if [pair.old[at], *(each.after[at] for each in steps)] != [*(each.before[at] for each in steps), live[at]]:
            shared.append(at)
        elif live[at] != pair.old[at]:
            own.append(at)
    return own, shared


def _change(pair: Pair, places: Collection[int]) -> Entry:
    live = pair.live or pair.old
    return Entry(pair, [live[at] if at in places else value for at, value in enumerate(pair.old)])
