"""Recovers the states in which the condition runs, and finds the moment before a row's last change.

The WAL has no values, so a row must first be seen in some state. The state of the last night has most rows, and needs
no replay if that night has a backup. A row that was written later is seen just before it was deleted, or in the latest
state.
"""

from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from itertools import chain
from typing import NamedTuple

from haop.backup.choice import Target, wal_runs
from haop.backup.recovery import Recovery
from haop.backup.repository import Backup, Repository, local_time
from haop.backup.service import BackupService
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.restore.rows.chosen import mistakes, runs, unseen
from haop.restore.rows.chosen.journal import END, Journal, Kind, Version, Write
from haop.restore.rows.chosen.mistakes import LOOK_BACK, Mistake
from haop.restore.rows.chosen.question import Question
from haop.restore.rows.chosen.state import State
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_DAY = timedelta(days=1)
_NIGHTS = (0, 1, 2, 6)  # in which to look, counted from the last one: about a week
_LOOKS = 2  # for each night, before the deletes of younger rows
_WIDER_LOOKS = 12  # for a row that none of those states has
_FURTHER_LOOKS = 3  # for each run of deletes, for young matching rows that were deleted at another time
_MOST_RUNS = 12  # each costs a recovery
_STEPS = 3  # back along a run of deletes
_GIVE_A_TIME = 'give a time at which the rows were right, as: --to-time "yesterday 14:00"'


class Night(NamedTuple):
    """A moment at which to look for the rows: the end of a backup, or whole days later."""

    time: datetime
    backup: Backup  # the last one until then


class Found(NamedTuple):
    """The result of a search."""

    parts: Sequence[tuple[State, Mistake]]  # each mistake with the state before its run, the last one first
    left: Collection[Write]  # the further runs of deletes of matching rows, for which haop recovers no state


class Search:
    """The recoveries of one command."""

    def __init__(self, service: BackupService, found: Repository, question: Question, progress: Progress) -> None:
        self._service, self._found, self._question, self._progress = service, found, question, progress
        self.journal = Journal(service, found, question.database_oid, question.files)
        self.states: dict[int, State] = {}  # by the position before which they end
        self._start = END  # of the WAL that the next recovery reads at least
        # The newest first. No row can be followed across a gap in the WAL.
        first = max((wal.start for wal in wal_runs(found, found.history)), default=Lsn(END))
        usable = (each for each in found.backups if each.intact and found.history.has(each.timeline, each.end))
        self._backups = [each for each in usable if each.start >= first][::-1]

    @property
    def backups(self) -> Sequence[Backup]:
        """The backups from which the WAL leads to today, the newest first."""
        if not self._backups:
            raise Refused("no backup leads to today's rows", hint=f"{_GIVE_A_TIME}; what is possible: haop backup list")
        return self._backups

    @property
    def nights(self) -> Sequence[Night]:
        """The ends of those backups, and a moment of each day that has no backup; the last one first."""
        found, until = list[Night](), SYSTEM_CLOCK.now()
        for backup in self.backups:
            days = max((until - backup.ended) // _DAY, 0)
            found += (Night(backup.ended + day * _DAY, backup) for day in range(days, -1, -1))
            until = backup.ended - _DAY / 2
        return found

    def close(self) -> None:
        self.journal.close()

    def read(self, recovery: Recovery, title: str, further: Sequence[str] = ()) -> State:
        """Run the condition in a recovered copy, while the WAL since then is read."""
        state = State(self._question, recovery, self.journal)
        with self._progress.step(title) as say, ThreadPoolExecutor(1) as pool:
            reading = pool.submit(self.journal.extend, min(state.position, self._start))
            state.read(say, reading.result, further)
            reading.result()
        return state

    def before(self, lsn: int, further: Sequence[str] = ()) -> State:
        """Return the state before a position of the WAL.

        Raises:
            Refused: no backup reaches it, or PostgreSQL refuses the condition.
        """
        if not further and lsn in self.states:
            return self.states[lsn]
        recovery = Recovery(self._service, self._found, Target(lsn=Lsn(lsn)) if lsn < END else Target())
        time = recovery.choice.commit or recovery.choice.backup.ended
        state = self.read(recovery, f"look for the rows in the state of {local_time(time)}", further)
        if state.error and not state.error.lacks_object:
            raise state.error
        if not further:
            self.states[lsn] = state
        return state

    def read_period(self) -> tuple[datetime, int]:
        """Read the WAL of all nights in which haop would look, and return the time and the position of the first."""
        night = self._searched_nights()[-1]
        with self._progress.step(f"look for other changes since {local_time(night.time)}"):
            self.journal.extend(self._position_before(night.time))
            return night.time, self._position_of(night) - 1

    def look_around(self, night: Night, *, is_for_all: bool = False) -> None:
        """Look for the rows in a night's state, and before some later deletes of rows that no state has shown.

        Unless it `is_for_all` changes, only deletes after the last known change count.
        """
        self.before(position := self._position_of(night))
        for _ in range(_LOOKS):
            first = position if is_for_all else max(self._after_last_change(), position)
            # A row that haop has brought back is another row to the WAL.
            repairs = (lsn + 1 for lsn in sorted(self.repairs(), reverse=True) if lsn >= first)
            deletes = (life.end.lsn for life in self._unseen([Kind.DELETED], first))
            if not (lsn := next((each for each in chain(repairs, deletes) if each not in self.states), None)):
                return
            self.before(lsn)

    def look_for_brief_rows(self, first: int) -> None:
        """Look for rows that have matched only between the states so far, since a position."""
        self._look_wider([Kind.DELETED, Kind.UPDATED], first, _WIDER_LOOKS, until_found=True)

    def find(self, *, with_other_deletes: bool) -> Found:
        """Return the last change of the matching rows; if that is a delete, also the earlier runs of deletes.

        Raises:
            Refused: haop cannot follow the rows.
        """
        last = self._locate()
        if last.last.kind is not Kind.DELETED or self._question.columns:
            return Found([self._state_before(last, (), with_other_deletes=with_other_deletes)], set())
        parts, known = list[tuple[State, Mistake]](), list[Mistake]()
        while True:
            self._look_wider([Kind.DELETED], min(self.states), _FURTHER_LOOKS)
            if not (mistake := self._mistake(known)) or len(parts) == _MOST_RUNS:
                break
            parts.append(self._state_before(mistake, known, with_other_deletes=with_other_deletes))
            known = [mistake for _, mistake in parts]
            if len(parts) == 1 and not self._mistake(known):
                return Found(parts, set())
        parts.sort(key=lambda part: part[1].last, reverse=True)
        left = mistake.run | mistake.earlier if mistake else set()
        return Found([(self._with_own_rows(state, mistake), mistake) for state, mistake in parts], left)

    def _state_before(
        self, mistake: Mistake, known: Sequence[Mistake], *, with_other_deletes: bool
    ) -> tuple[State, Mistake]:
        """Return the state before the run of a mistake, and the mistake as the states on the way there show it."""
        if mistake.last.kind is Kind.DELETED:
            self.journal.extend(self._position_before(min(mistake.run).time - LOOK_BACK))
            mistake = self._mistake(known) or mistake  # the journal has numbered its records anew
        for step in range(_STEPS):
            if not (lsn := self._unseen_before(mistake, is_first=not step)) or lsn in self.states:
                break
            self.before(lsn)
            mistake = self._mistake(known) or mistake
        for _ in range(_STEPS):  # a state may have further matching rows, whose changes begin the run
            state = self.before(min(chain(mistake.run, mistake.deleted if with_other_deletes else ())).lsn)
            mistake = self._mistake(known) or mistake
            if min(mistake.run).lsn > state.position:
                break
        return state if state.matches or known else self._last_matching(state), mistake

    def _with_own_rows(self, state: State, mistake: Mistake) -> State:
        """Return a state with only the rows of a mistake; an earlier state, if they had ceased to match."""
        earlier = (each for each in self.states.values() if each.position < mistake.last.lsn)
        narrowed = (each.only(mistake.rows) for each in (state, *sorted(earlier, key=lambda each: -each.position)))
        return next((each for each in narrowed if each.matches), state.only(()))

    def repairs(self) -> set[int]:
        """Return the commits by which haop has changed rows of the table."""
        schemas_file = max(each.schemas_file for each in self.states.values())
        return self.journal.repairs(schemas_file, self._chosen_files())

    def _unseen(self, kinds: Collection[Kind], first: int) -> Iterator[unseen.Life]:
        """Yield the table's versions that no state has shown, and that such writes have ended since a position."""
        ends = self.journal.writes(kinds, self._chosen_files(), first, END)
        return unseen.lives(self.journal, ends, self.states.values())

    def _look_wider(self, kinds: Collection[Kind], first: int, looks: int, *, until_found: bool = False) -> None:
        """Look in the states that show the most of those versions."""
        first = max(first, self.backups[-1].end.position)
        for _ in range(looks):
            lsn = unseen.fullest(self._unseen(kinds, first))
            if not lsn or lsn in self.states or (self.before(lsn).matches and until_found):
                return

    def _searched_nights(self) -> list[Night]:
        nights = self.nights
        return [nights[place] for place in sorted({min(each, len(nights) - 1) for each in _NIGHTS})]

    def _position_of(self, night: Night) -> int:
        """Return the position before which a night's state ends."""
        if night.time == night.backup.ended:
            return night.backup.end.position
        if (start := min(self._position_before(night.time), self._start)) >= END:  # nothing was written since
            return END
        self.journal.extend(start)
        return max(self.journal.first_since(night.time), night.backup.end.position)

    def _position_before(self, time: datetime) -> int:
        """Return where the journal has to begin for the commits since a time."""
        found = self._found
        numbers = [number for (_, number), segment in found.segments.items() if segment.written >= time]
        return max(min(numbers, default=END) * found.segment_bytes, self.backups[-1].end.position)

    def refusal(self, way: str = _GIVE_A_TIME) -> Refused:
        """Return the error for rows that no state has shown. `way` says how to look elsewhere."""
        states = self.states.values()
        errors = [each.error for each in states if each.error]
        if errors and len(errors) == sum(bool(each.files(lambda table: table.is_chosen)) for each in states):
            return errors[-1]
        times = sorted(each.recovery.choice.commit or each.recovery.choice.backup.ended for each in states)
        period = f"since {local_time(times[0])}" if times else "of the backups"
        return Refused(
            f"haop has found no row of {self._question.rows} in {len(times)} states {period}",
            hint=f"check the condition; if the rows were there only earlier or briefly, {way}",
        )

    def _locate(self) -> Mistake:
        for night in self._searched_nights():
            self._start = self._position_before(night.time - LOOK_BACK)  # or `find` might read all WAL again
            self.look_around(night)
            latest = None if self._mistake() or self._has_followed_row() else self.before(END)
            if latest and latest.error and all(each.error or not each.tables for each in self.states.values()):
                raise latest.error
            if not self.journal.is_whole:
                problem = "the archive lacks some of the WAL, so haop cannot tell when the rows were last changed"
                raise Refused(problem, hint=f"{_GIVE_A_TIME}; to see what is wrong: haop status")
            if mistake := self._mistake():
                return mistake
            if any(state.fate(row).is_lost for state, row in self.sightings()):
                raise Refused(
                    f"haop cannot follow the rows of {self._question.rows}: the table was truncated or rewritten, as by"
                    " VACUUM FULL or a migration, or they have moved to another partition",
                    hint=_GIVE_A_TIME,
                )
        self.look_for_brief_rows(min(self.states))
        if mistake := self._mistake():
            return mistake
        if self._has_followed_row():
            since = local_time(night.time)
            raise Refused(f"no row of {self._question.rows} was changed or deleted since {since}", hint=_GIVE_A_TIME)
        raise self.refusal()

    def sightings(self) -> Iterator[tuple[State, Version]]:
        """Yield each matching row of each state."""
        return ((state, row) for state in self.states.values() for row in state.matches)

    def _has_followed_row(self) -> bool:
        return any(not state.fate(row).is_lost for state, row in self.sightings())

    def _chosen_files(self) -> set[int]:
        return {*self._question.own_files}.union(*(each.files(lambda t: t.is_chosen) for each in self.states.values()))

    def _after_last_change(self) -> int:
        mistake = self._mistake()
        return max(mistake.run).lsn + 1 if mistake else 0

    def _mistake(self, known: Sequence[Mistake] = ()) -> Mistake | None:
        return mistakes.find(self.states.values(), self.repairs(), known)

    def _unseen_before(self, mistake: Mistake, *, is_first: bool) -> int | None:
        """Return the first commit before a run that has deleted rows which may match, or be dependents."""
        states = [each for each in self.states.values() if each.matches]
        files = set[int]().union(*(each.files(lambda table: table.is_dependent or table.is_chosen) for each in states))
        if mistake.last.kind is not Kind.DELETED or self._question.columns:
            return None
        first = min(mistake.run)
        chosen = self._chosen_files()
        born = min(
            self.journal.birth(each.old, each.lsn, each.number) for each in mistake.run if each.old.file in chosen
        )
        lowest = max(born + 1, self.journal.first_since(first.time - LOOK_BACK), self.backups[-1].end.position)
        deletes = self.journal.writes([Kind.DELETED], files, lowest, first.lsn - 1)
        if not (ends := {life.end.lsn: life.end for life in unseen.lives(self.journal, deletes, states)}):
            return None
        lsn = min(ends) if is_first else min(runs.chained(ends.values(), {first})).lsn
        return lsn if lsn < first.lsn else None

    def _last_matching(self, empty: State) -> State:
        """Return the last state in which a row matched: one of its changes has ended that."""
        writes = (write for state, row in self.sightings() for write in state.fate(row).writes)
        commits, found = sorted({each.lsn for each in writes if each.lsn <= empty.position}), None
        while commits:
            middle = len(commits) // 2
            if (state := self.before(commits[middle])).matches:
                commits, found = commits[middle + 1 :], state
            else:
                commits = commits[:middle]
        if not found:
            raise empty.error or Refused(
                f"the rows of {self._question.rows} did not match that condition before their last change",
                hint="the condition describes the rows as they were; name them by their key",
            )
        return found
