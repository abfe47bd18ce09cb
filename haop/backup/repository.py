"""The contents of a backup repository, parsed from `backup.sh state` or, for a store, `offsite.sh list`. Pure.

A lineage is the backups and WAL that one cluster has written; `--line` and the store call it a "line". A
cluster restored from backups starts a new lineage, and so does an upgrade to another major version, after which the
lineage before holds the backups of the previous version. `layout.py` explains the names of a repository's files.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any, Self

from haop.backup.layout import PROVISIONAL
from haop.model.lsn import Lsn
from haop.model.server import Fork

ORIGINAL = "-"  # the writer that was not restored from backups
COPY_PREFIX = "copy-"  # of the writer that `haop copy` has made
_LSN = "[0-9A-F]{1,8}/[0-9A-F]{1,8}"
_ENTRY = re.compile(rf"(\d+)\s+({_LSN})(?:\s+(.*))?")
_NOTE = re.compile(rf"haop restore at=(\d{{1,10}}(?:\.\d+)?) left=(\d+) end=({_LSN}) writer=(\S+) after=\S+")

_ID = "%Y%m%dT%H%M%SZ"
_SEGMENT = re.compile(
    r"(wal|abandoned/\w+Z)/([0-9A-F]{8})([0-9A-F]{8})([0-9A-F]{8})(\.partial)?(\.zst|\.gz|\.damaged)?"
)
_SECOND = timedelta(seconds=1)  # the time of a file is known to the second
_SEGMENT_SIZES = {str(2**power) for power in range(20, 31)}
_BACKUP_FILE = re.compile(r"backups/(\d{8}T\d{6}Z)(/.+|\.tar\.gz)")
_ENDS_AT = re.compile(r"timeline (\d+) of the primary ends at (\S+),")
# The first word of a line of `backup.sh health`, where it is not plain. Running services of every release print these.
_OFFSITE_SYNCED, _OFFSITE_ERROR, _SECOND_WRITER = "copied", "uncopied", "rival"
_HEALTH_FLAGS = {  # with the field of `Health`
    "anew": "reinitialised",
    "complete": "complete",
    "incremental": "ends_with_chain",
    "unreached": "is_cut_off",
    "unneeded": "needs_no_backup",
}
_HEALTH_TEXTS = {  # with the text field of `Health` that has the rest of the line
    "failed": "backup_error",
    "untried": "test_error",
    "unsound": "unsound_backup",
    "held": "held_backup",
    "elsewhere": "offsite_backup",
    "conflict": "conflict",
}

ORIGINAL_LINEAGE = "original"  # the lineage of the cluster that was not restored from backups
_NEVER = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Restore:
    """A restore of the whole cluster, which abandoned the timeline `left`."""

    at: datetime
    left: int
    end: Lsn | None = None  # the abandoned timeline had WAL at least up to this LSN


@dataclass(frozen=True, slots=True)
class History:
    """A timeline with its ancestors."""

    timeline: int
    forks: tuple[Fork, ...] = ()  # the end of each ancestor, the oldest first
    restore: Restore | None = None  # the restore that started this timeline
    writer: str = ORIGINAL  # see writer.sh

    @classmethod
    def parse(cls, timeline: int, lines: Sequence[str]) -> Self | None:
        """Parse a history file; None if it is damaged, or only a placeholder for another node's timeline.

        After a recovery to an LSN before its target timeline began, the file has forks that were never reached.

        >>> History.parse(3, ["1 0/5000000 promoted", "2 0/3000000 restored"]).forks
        (Fork(timeline=1, at=Lsn(position=50331648)),)
        """
        entries = [_ENTRY.fullmatch(line.strip()) for line in lines if line.strip() and not line.startswith("#")]
        if not entries or not all(entries):
            return None
        forks: list[Fork] = []
        notes = []
        for entry in filter(None, entries):
            fork = Fork(timeline=int(entry[1]), at=Lsn.parse(entry[2]))
            while forks and forks[-1].at >= fork.at:
                fork = Fork(timeline=forks.pop().timeline, at=fork.at)
            forks.append(fork)
            notes.append(_NOTE.fullmatch(entry[3] or ""))
        own = notes[-1] and Restore(
            datetime.fromtimestamp(float(notes[-1][1]), UTC), int(notes[-1][2]), Lsn.parse(notes[-1][3])
        )
        return cls(timeline, tuple(forks), own, next((note[4] for note in reversed(notes) if note), ORIGINAL))

    def end_of(self, timeline: int) -> Lsn | None:
        """Return the LSN at which this history forks from an ancestor timeline."""
        return next((fork.at for fork in self.forks if fork.timeline == timeline), None)

    def has(self, timeline: int, lsn: Lsn) -> bool:
        """Return whether the WAL of `timeline` up to `lsn` is part of this history."""
        end = self.end_of(timeline)
        return timeline == self.timeline or (end is not None and lsn <= end)

    def timeline_at(self, lsn: Lsn) -> int:
        """Return the timeline of the record that starts at `lsn`."""
        return next((fork.timeline for fork in self.forks if lsn < fork.at), self.timeline)

    def timeline_of(self, number: int, size: int) -> int:
        """Return the timeline in whose file a segment is read: the newest one that began before the segment's end."""
        return self.timeline_at(Lsn((number + 1) * size - 1))


def restore_note(before: History, end: Lsn, writer: str) -> str:
    """Return the note that a restore writes into its timeline's history file; the script prepends the time.

    Args:
        before: the history that the restore abandons.
        end: that history has WAL at least up to this LSN.
        writer: the name of the restored cluster.
    """
    return f"left={before.timeline} end={end} writer={writer} after={before.writer}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """A base backup. One with a parent is incremental, and was stored by haop 0.6.0 or older."""

    id: str  # the start time, UTC
    parent: str | None
    timeline: int
    start: Lsn  # recovery needs the WAL from here
    end: Lsn  # and at least up to here
    kibibytes: int  # of its data
    ended: datetime
    stored_bytes: int | None = None  # None: it is not compressed
    kept: bool = False  # never removed
    drilled: bool = False  # the last backup that a drill restored; never removed
    passed: bool = False  # the last backup that passed a restore test or a drill; never removed
    weekly: bool = False  # the last prune kept it for `keep_weekly`
    monthly: bool = False
    suspect: bool = False  # a test has found damaged data in it, or in another between the same two passed tests
    intact: bool = True  # no known damage in it or its parents

    @property
    def at(self) -> datetime:
        """The start time."""
        return _start_time(self.id)

    @property
    def is_exempt(self) -> bool:
        """Whether the backup and its parents stay beyond `keep`."""
        return self.kept or self.drilled or self.passed or self.weekly or self.monthly


@dataclass(frozen=True, slots=True)
class Segment:
    """A WAL segment file."""

    complete: bool
    written: datetime
    abandoned: bool = False  # in `abandoned/`
    is_zstd: bool = False


@dataclass(frozen=True, slots=True)
class Point:
    """A restore point."""

    name: str
    lsn: Lsn
    at: datetime
    timeline: int


@dataclass(frozen=True, slots=True)
class Range:
    """A period that can be restored from WAL without gaps, and its backups."""

    begin: datetime
    end: datetime
    backups: tuple[Backup, ...]
    ends_with_commit: bool = False

    def __str__(self) -> str:
        begin = self.begin + timedelta(microseconds=999_999)  # round up: the printed second must be restorable
        if self.ends_with_commit and self.end >= begin:  # a restore to the whole second would lack that commit
            return f"{local_time(begin)} to {self.end.astimezone().isoformat(' ', 'microseconds')}"
        return f"{local_time(begin)} to {local_time(max(begin, self.end))}"


@dataclass(frozen=True, slots=True)
class ArchiveGap:
    """WAL that is missing or damaged between a backup and later WAL: a line of the file `gaps`."""

    found_at: datetime
    backup: str  # the newest one before the gap
    last_commit: datetime | None  # that a restore of that backup reaches

    @property
    def backup_at(self) -> datetime:
        """The start time of the backup."""
        return _start_time(self.backup)

    @classmethod
    def parse(cls, line: str) -> Self:
        """Parse a line that `record_gap` of `backup.sh` has written; raise `ValueError` if it is damaged."""
        found_at, backup, _, commit = line.split()
        _start_time(backup)
        return cls(_parse_time(found_at), backup, None if commit == "-" else _parse_time(commit))


@dataclass(frozen=True, slots=True)
class DeletedObject:
    """An object that haop has uploaded, and that a later listing of the offsite store has lacked."""

    found_at: datetime
    path: str  # within the lineage
    is_lost: bool  # the repository has no whole copy either


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The output of `backup.sh health`."""

    current: datetime | None = None  # all WAL up to this time is archived
    received: tuple[int, Lsn] | None = None  # the primary's timeline and LSN at `current`
    complete: bool = False  # the archive has caught up with the primary
    restorable: bool = True  # a full backup can be recovered to the present
    newest: datetime | None = None  # the start of the newest such backup
    needs_no_backup: bool = False  # the schedule has had no reason for a newer one
    ends_with_chain: bool = False  # the newest usable backup is incremental
    is_cut_off: bool = False  # there are backups, and none is restorable
    gaps: tuple[ArchiveGap, ...] = ()  # the oldest first
    reinitialised: bool = False  # within the last week, although the cluster had an archive before
    offsite_synced_at: datetime | None = None  # the store has all WAL that the archive had at this time
    offsite_complete_at: datetime | None = None  # the value of `current` at that upload
    offsite_backup: str = ""  # the newest backup in the offsite store
    offsite_error: str | None = None  # why a later offsite backup failed
    offsite_error_since: datetime | None = None
    offsite_lacks: str = ""  # the first object that a restore of the store's newest backup would miss
    offsite_lacks_since: datetime | None = None
    offsite_deleted: DeletedObject | None = None  # the last that was found
    has_sent_all_commits: bool = False  # the store has each commit of the archive; False also if that is unknown
    first_unsent_commit: datetime | None = None
    test_error: str | None = None  # why the last restore test failed
    unsound_backup: str | None = None  # a test has found damaged data in it, and none has passed since
    held_backup: str = ""  # tests fail, so all WAL after this backup is kept
    backup_error: str | None = None  # why the last scheduled backup has failed
    free_bytes: int | None = None  # of the disk
    free_share: float | None = None
    conflict: str | None = None  # why this cluster must not write to the repository
    displaced: tuple[str, ...] = ()  # other clusters that wrote to it; their files are in `displaced/`
    second_writer: tuple[datetime, str] | None = None  # another cluster's last write to the store, and its lineage

    @property
    def offsite_until(self) -> datetime | None:
        """The time up to which the offsite store has the commits. The archive may have been behind at an upload."""
        archived = self.current if self.has_sent_all_commits else self.offsite_complete_at or self.current
        return self.offsite_synced_at and min(self.offsite_synced_at, archived or self.offsite_synced_at)


@dataclass(frozen=True, slots=True, kw_only=True)
class Repository:
    """The backups, WAL segments and timeline histories of a repository."""

    backups: tuple[Backup, ...] = ()  # the oldest first
    unreadable: tuple[str, ...] = ()  # backups without a readable .info
    segments: Mapping[tuple[int, int], Segment] = field(default_factory=dict)  # by timeline and number
    damaged: frozenset[str] = frozenset()  # names of segments that `haop backup verify` found damaged
    histories: Mapping[int, History] = field(default_factory=dict)
    restores: tuple[Restore, ...] = ()  # the oldest first
    points: tuple[Point, ...] = ()
    gaps: tuple[ArchiveGap, ...] = ()  # also in histories that a restore has abandoned
    # By backup: the last commit that its restore reaches, if the WAL was read for that.
    last_commits: Mapping[str, datetime] = field(default_factory=dict)
    timeline: int = 1  # of the cluster that wrote last
    highest: int = 1  # no new timeline may get this number or a lower one
    segment_bytes: int = 2**24
    wal_bytes: int = 0  # as stored
    health: Health = field(default_factory=Health)
    folder: str = ""  # the path of the repository
    empty: bool = False  # or still being filled from the offsite store
    receiving: bool = False  # a running cluster writes to it
    postgres: int | None = None  # the major version; not recorded before format 6
    ended: datetime | None = None  # when an upgrade, or the return from one, set it aside
    provisional: bool = False  # it has other data of a protected container, which the owner has not accepted
    former: tuple[str, ...] = ()  # the repositories in `former/`

    @property
    def stored_bytes(self) -> int:
        """The space of the backups and the WAL."""
        return self.wal_bytes + sum(each.stored_bytes or each.kibibytes * 1024 for each in self.backups)

    @property
    def history(self) -> History:
        """The history of the newest timeline; see `history_of`."""
        return self.history_of(self.timeline)

    def history_of(self, timeline: int) -> History:
        """Return the history of a timeline; if its history file is lost, the history of the closest earlier one."""
        known = max((each for each in self.histories if each <= timeline), default=None)
        return self.histories[known] if known else History(1)

    def number(self, lsn: Lsn) -> int:
        """Return the number of the segment that contains `lsn`."""
        return lsn.position // self.segment_bytes

    def name(self, timeline: int, number: int) -> str:
        """Return the file name of a WAL segment."""
        return Lsn(number * self.segment_bytes).segment(timeline, self.segment_bytes)

    def numbers(self, history: History) -> list[int]:
        """Return the numbers of a history's archived segments, in order."""
        size = self.segment_bytes
        return sorted(number for timeline, number in self.segments if history.timeline_of(number, size) == timeline)

    @property
    def last_segment(self) -> tuple[Lsn, datetime | None]:
        """The start of the current history's last segment, and the time up to which the archive is complete."""
        number = max(self.numbers(self.history), default=0)
        last = self.segments.get((self.history.timeline_of(number, self.segment_bytes), number))
        known = filter(None, (last.written + _SECOND if last else None, self.health.current))
        return Lsn(number * self.segment_bytes), max(known, default=None)

    def chain(self, backup: Backup) -> list[str]:
        """Return the IDs of a backup and of its parents, the oldest first. Damaged files may name a circle."""
        parents, chain, parent = {known.id: known.parent for known in self.backups}, [backup.id], backup.parent
        while parent is not None and parent in parents and parent not in chain:
            chain.insert(0, parent)
            parent = parents[parent]
        return chain

    def is_usable(self, backup: Backup) -> bool:
        """Return whether the backup is undamaged and belongs to the current history."""
        return backup.intact and self.history.has(backup.timeline, backup.end)

    def is_standalone(self, backup: Backup) -> bool:
        """Return whether a backup is exempt from pruning, while the WAL right after it is gone and later WAL exists.

        The parents of an exempt backup count too. The WAL of further exempt backups may lie between it and the gap.
        """
        history = self.history if self.is_usable(backup) else self.history_of(backup.timeline)
        numbers, last = self.numbers(history), self.number(backup.end)
        exempt = {name for each in self.backups if each.is_exempt for name in self.chain(each)}
        starts = {each.id: self.number(each.start) for each in self.backups}
        for each in self.backups:
            if each.id in exempt and history.has(each.timeline, each.end) and starts[self.chain(each)[0]] <= last + 1:
                last = max(last, self.number(each.end))
        return backup.id in exempt and last + 1 not in numbers and any(number > last for number in numbers)

    @property
    def ranges(self) -> tuple[Range, ...]:
        """The restorable periods, the oldest first."""
        found = self.continuous_ranges
        for gap in self.gaps:
            found = tuple(part for each in found for part in self._without_gap(each, gap))
        return found

    def _without_gap(self, period: Range, gap: ArchiveGap) -> Iterator[Range]:
        """Yield the parts of a period before and after a recorded gap.

        The files' times may lie within the gap, and a restore to before the gap makes the current history continuous.
        """
        ended = next((each.ended for each in self.backups if each.id == gap.backup), None)
        last = max(filter(None, (ended, self.last_commits.get(gap.backup) or gap.last_commit)), default=None)
        later = (*(each.ended for each in self.backups), *(each.at for each in self.restores))
        resumes = min((each for each in later if each > gap.found_at), default=period.end)
        if last is None or last >= period.end or resumes <= period.begin:
            yield period
            return
        if period.begin <= last:
            yield replace(period, end=last, ends_with_commit=True)
        if resumes < period.end:
            yield replace(period, begin=resumes)

    @property
    def continuous_ranges(self) -> tuple[Range, ...]:
        """The period of each run of the current history's WAL that has a backup, the oldest first."""
        found, wal_runs = [], [*self._segment_runs()]
        for first, last in wal_runs:
            usable = tuple(
                each
                for each in self.backups
                if self.is_usable(each) and first <= self.number(each.start) and self.number(each.end) <= last
            )
            if not usable or self.is_standalone(usable[0]):
                continue
            written = self.segments[self.history.timeline_of(last, self.segment_bytes), last].written
            end, current = self.last_commits.get(usable[-1].id, written), self.health.current
            if last == self.numbers(self.history)[-1] and current:
                end = current if self.health.complete else max(end, current)
            begin = min(each.ended for each in usable)
            found.append(Range(begin, max(end, begin), usable, end == self.last_commits.get(usable[-1].id)))
        return tuple(found)

    def _segment_runs(self) -> Iterator[tuple[int, int]]:
        """Yield the first and last segment of each run of the current history without a gap or known damage."""
        history, first, last, continues = self.history, None, 0, False
        for number in self.numbers(history):
            timeline = history.timeline_of(number, self.segment_bytes)
            if first is not None and not (continues and number == last + 1):
                yield first, last
                first = None
            if self.name(timeline, number) in self.damaged:
                continues = False
            else:
                first, last = number if first is None else first, number
                continues = self.segments[timeline, number].complete
        if first is not None:
            yield first, last


def parse(lines: Iterable[str]) -> Repository:
    """Parse the output of `backup.sh state`. Damaged lines are ignored, because the files are untrusted."""
    lines = [*lines]
    texts: dict[str, list[str]] = defaultdict(list)
    files: list[tuple[str, int, datetime]] = []
    values: dict[str, Any] = {}
    for line in lines:
        with suppress(ValueError):
            match line.split(" ", 2):
                case ["text", path, *text]:
                    texts[path] += text
                case ["file", path, rest]:
                    length, written = rest.split()
                    files.append((path, int(length), _parse_time(written)))
                case ["place", *words]:
                    values["folder"] = " ".join(words)
                case ["empty" | "receiving" as name, _]:
                    values[name] = True
                case ["former", name] if name.replace("-", "", 1).isdecimal():  # SYSTEM, or SYSTEM-TIME
                    values["former"] = (*values.get("former", ()), name)
    for key, path, read in (("postgres", "version", int), ("ended", "ended", _parse_time)):
        with suppress(ValueError):
            values[key] = read("".join(texts[path]))
    size = next((int(text) for text in reversed(texts["segment_size"]) if text in _SEGMENT_SIZES), 2**24)
    segments, histories = _segments(files, size), _histories(texts)
    backups, unreadable = _backups(texts, files, histories.values())
    restored = [each for each in histories.values() if each.restore]
    restores = [*_parse_restores(texts["undone"]), *(each.restore for each in restored if each.restore)]
    current = [timeline for (timeline, _), each in segments.items() if not each.abandoned]
    return Repository(
        backups=backups,
        unreadable=unreadable,
        segments=segments,
        damaged=frozenset(texts["damaged"]),
        histories=histories,
        points=tuple(_parse_points(texts["points"])),
        gaps=tuple(_parse_gaps(texts["gaps"])),
        segment_bytes=size,
        wal_bytes=sum({path: length for path, length, _ in files if _SEGMENT.fullmatch(path)}.values()),
        health=parse_health(lines),
        provisional=PROVISIONAL in texts,
        restores=tuple(sorted(restores, key=lambda each: each.at)),
        timeline=max([1, *(each.timeline for each in restored), *current]),
        highest=max([1, *histories, *(timeline for timeline, _ in segments)]),
        **values,
    )


def parse_health(lines: Iterable[str]) -> Health:
    """Parse the lines of `backup.sh health`; other lines are ignored."""
    values: dict[str, Any] = {}
    for line in lines:
        with suppress(ValueError):
            match line.split():
                case ["current", at, timeline, lsn]:
                    values |= {"current": _parse_time(at), "received": (int(timeline), Lsn.parse(lsn))}
                case ["current", at]:
                    values["current"] = _parse_time(at)
                case ["free", free, total]:
                    values |= {"free_bytes": int(free) * 1024, "free_share": int(free) / max(int(total), 1)}
                case ["restorable", *backup]:
                    values |= {"restorable": bool(backup), "newest": _start_time(backup[0]) if backup else None}
                case [key, _] if key in _HEALTH_FLAGS:
                    values[_HEALTH_FLAGS[key]] = True
                case ["gap", *words]:
                    values["gaps"] = (*values.get("gaps", ()), ArchiveGap.parse(" ".join(words)))
                case [key, *words] if key in _HEALTH_TEXTS:
                    values[_HEALTH_TEXTS[key]] = " ".join(words)
                case ["displaced", name]:
                    values["displaced"] = (*values.get("displaced", ()), name)
                case words:
                    values |= _offsite_health(words)
    return Health(**values)


def _offsite_health(words: Sequence[str]) -> dict[str, Any]:
    """Return the fields of `Health` that a line about the offsite store has; none for any other line."""
    fields: dict[str, Any] = {}
    match words:
        case [key, at] if key == _OFFSITE_SYNCED:
            fields = {"offsite_synced_at": _parse_time(at)}
        case ["sent", at]:
            fields = {"offsite_complete_at": _parse_time(at)}
        case [key, at, *error] if key == _OFFSITE_ERROR:
            fields = {"offsite_error": " ".join(error), "offsite_error_since": _parse_time(at)}
        case [key, at, name] if key == _SECOND_WRITER:
            fields = {"second_writer": (_parse_time(at), name)}
        case ["lacking", at, path]:
            fields = {"offsite_lacks_since": _parse_time(at), "offsite_lacks": path}
        case ["deleted", at, "again" | "lost" as fate, path]:
            fields = {"offsite_deleted": DeletedObject(_parse_time(at), path, is_lost=fate == "lost")}
        case ["unsent", "none"]:
            fields = {"has_sent_all_commits": True}
        case ["unsent", at]:
            fields = {"first_unsent_commit": _parse_time(at)}
    return fields


def parse_backup(info: str) -> Backup:
    """Parse the line of an .info file; extra fields are ignored.

    Raises:
        ValueError: the line is damaged.
    """
    name, parent, timeline, start, end, size, ended = info.split()[:7]
    _start_time(name)
    return Backup(
        id=name,
        parent=None if parent == "-" else parent,
        timeline=int(timeline),
        start=Lsn.parse(start),
        end=Lsn.parse(end),
        kibibytes=int(size),
        ended=_parse_time(ended),
    )


def local_time(moment: datetime) -> str:
    """Format a time in the operator's time zone, in a form that `haop restore cluster --to-time` accepts."""
    return moment.astimezone().isoformat(" ", "seconds")


@dataclass(frozen=True, slots=True, kw_only=True)
class Lineage:
    """The backups and WAL that one cluster has written."""

    name: str
    repository: Repository
    restored_at: datetime | None = None  # when it was restored; None: it is the original
    last_write: datetime | None = None  # when it last wrote
    commit: datetime | None = None  # its last commit, if a scan has found it
    rehearsal: bool = False  # its owner has not confirmed that it replaces production
    split: bool = False  # its cluster has left a lineage to another writer, as a cloned or returned machine does
    damaged: bool = False  # objects of it in the store were overwritten

    def __str__(self) -> str:
        return self._summary() + ("; its objects were overwritten: see --store-as-of" if self.damaged else "")

    def _summary(self) -> str:
        postgres, ended = self.repository.postgres, self.repository.ended
        if ended:
            return f"{self.name}: PostgreSQL {postgres or '?'}, set aside at {local_time(ended)}"
        if self.repository.provisional:
            until = self.last_write or self.repository.last_segment[1]
            written = f"; last written at {local_time(until)}" if until else ""
            return f"{self.name}: PostgreSQL {postgres or '?'}, provisional backups of other data{written}"
        how = f"PostgreSQL {postgres}, begun" if postgres and not self.repository.restores else "restored from backups"
        how = "split off from another writer's backup history" if self.split else how
        origin = f"{how} at {local_time(self.restored_at)}" if self.restored_at else "the first cluster"
        origin += ", as a rehearsal that was not confirmed as production" if self.rehearsal else ""
        if self.commit:
            return f"{self.name}: {origin}; last commit at {local_time(self.commit)}"
        return f"{self.name}: {origin}" + (
            f"; last written at {local_time(self.last_write)}" if self.last_write else ""
        )


def parse_lineages(printed: Iterable[str]) -> Sequence[Lineage]:
    """Parse the output of `offsite.sh list` into one lineage for each cluster that has backups or WAL, oldest first."""
    sections: list[tuple[list[str], list[str]]] = []
    for text in printed:
        if text.startswith("line "):
            sections.append((text.split()[1:], []))
        elif sections:
            sections[-1][1].append(text)
    found = []
    for (name, *words), texts in sections:
        content = replace(parse(texts), provisional=PROVISIONAL in words)
        restored_at, last_write = (
            datetime.fromtimestamp(int(each), UTC) if each.isdecimal() and len(each) <= 10 else None
            for each in [*words, "", ""][:2]
        )
        # A store of format 2 has no file "writer".
        last_write = last_write or max((each.written for each in content.segments.values()), default=None)
        if name != ORIGINAL_LINEAGE:
            restored_at = restored_at or datetime.strptime(name[:16], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
        if content.segments or content.backups or "damaged" in words:
            found.append(
                Lineage(
                    name=name,
                    repository=content,
                    restored_at=None if name == ORIGINAL_LINEAGE else restored_at,
                    last_write=last_write,
                    rehearsal="rehearsal" in words,
                    split="split" in words,
                    damaged="damaged" in words,
                )
            )
    return sorted(found, key=lambda lineage: lineage.restored_at or _NEVER)


def active_lineages(lineages: Sequence[Lineage]) -> Sequence[Lineage]:
    """Return the lineages (each the backups and WAL of one cluster) that have not ended, and so may be production's.

    A lineage has ended if an upgrade has set it aside, or if another was created after its last write. A rehearsal
    and a lineage that has split off replace no other. If all others have ended, the last of those is returned, too.
    A provisional lineage counts only if there is no other.
    """
    lineages = [lineage for lineage in lineages if not lineage.repository.provisional] or lineages
    replacing = [lineage for lineage in lineages if not (lineage.rehearsal or lineage.split)]
    active = [
        lineage
        for lineage in lineages
        if not lineage.repository.ended
        and not any(
            other is not lineage and other.restored_at and other.restored_at >= (lineage.last_write or _NEVER)
            for other in replacing
        )
    ]
    if not active:
        return lineages[-1:]
    return active if any(lineage in replacing for lineage in active) else [*replacing[-1:], *active]


def _segments(files: Sequence[tuple[str, int, datetime]], size: int) -> dict[tuple[int, int], Segment]:
    found: dict[tuple[int, int], Segment] = {}
    for path, length, written in sorted(files, key=lambda file: file[2]):
        if length and (match := _SEGMENT.fullmatch(path)):
            key = int(match[2], 16), int(match[3], 16) * (2**32 // size) + int(match[4], 16)
            new, old = Segment(not match[5], written, match[1] != "wal", path.endswith(".zst")), found.get(key)
            # The script prefers them in the same order.
            if old is None or (not new.abandoned, new.complete) >= (not old.abandoned, old.complete):
                found[key] = new
    return found


def _histories(texts: Mapping[str, Sequence[str]]) -> dict[int, History]:
    names = ((re.fullmatch(r"wal/([0-9A-F]{8})\.history", path), lines) for path, lines in texts.items())
    parsed = (History.parse(int(name[1], 16), lines) for name, lines in names if name)
    return {each.timeline: each for each in parsed if each}


def _backups(
    texts: Mapping[str, Sequence[str]], files: Sequence[tuple[str, int, datetime]], histories: Iterable[History]
) -> tuple[tuple[Backup, ...], tuple[str, ...]]:
    """Return the backups that have files, and the IDs of backups whose .info is missing or damaged."""
    contents: dict[str, dict[str, int]] = defaultdict(dict)
    for path, size, _ in files:
        if match := _BACKUP_FILE.fullmatch(path):
            contents[match[1]][match[2]] = size
    forks = {(str(fork.timeline), fork.at) for history in histories for fork in history.forks}
    found: dict[str, Backup] = {}
    ordered, tried = _sorted_backups(texts, contents), "".join(texts.get("tried", ()))
    has_passed = any(each.id == tried for each in ordered)
    suspects = {*texts.get("suspect", ()), *texts.get("unsound", ())}
    for backup in ordered:
        name, sizes = backup.id, contents[backup.id]
        with suppress(ValueError):
            # Format 2 has this mark also for a backup whose history a restore abandoned; it is undamaged.
            mark = texts.get(f"backups/{name}.unusable")
            left = _ENDS_AT.match(" ".join(mark or ()))
            unmarked = mark is None or (left is not None and (left[1], Lsn.parse(left[2])) in forks)
            has_parent = backup.parent is None or (backup.parent in found and found[backup.parent].intact)
            found[name] = replace(
                backup,
                stored_bytes=None if "/PG_VERSION" in sizes else sum(sizes.values()),
                kept=f"backups/{name}.keep" in texts,
                drilled=name in texts.get("drilled", ()),
                passed=name == tried,
                weekly=f"{name} weekly" in texts.get("periodic", ()),
                monthly=f"{name} monthly" in texts.get("periodic", ()),
                suspect=name in suspects or (bool(texts.get("unsound")) and (tried in found or not has_passed)),
                intact=unmarked and has_parent and bool(sizes.keys() - {"/backup_manifest", "/checksums"}),
            )
    return tuple(found.values()), tuple(sorted(contents.keys() - found.keys()))


def _sorted_backups(texts: Mapping[str, Sequence[str]], names: Iterable[str]) -> list[Backup]:
    """Return the backups with a readable .info, the oldest first.

    The WAL decides, because a clock may have been wrong.
    """
    found = []
    for name in names:
        with suppress(ValueError):
            found.append(replace(parse_backup(" ".join(texts.get(f"backups/{name}.info", ()))), id=name))
    return sorted(found, key=lambda each: (each.timeline, each.start, each.id))


def _parse_points(lines: Sequence[str]) -> Iterator[Point]:
    for line in lines:
        with suppress(ValueError):
            lsn, at, name, timeline = line.split()
            yield Point(name, Lsn.parse(lsn), _parse_time(at), int(timeline))


def _parse_gaps(lines: Sequence[str]) -> Iterator[ArchiveGap]:
    for line in lines:
        with suppress(ValueError):
            yield ArchiveGap.parse(line)


def _parse_restores(lines: Sequence[str]) -> Iterator[Restore]:
    for line in lines:
        with suppress(ValueError):
            _, until, timeline = line.split()
            yield Restore(_parse_time(until), int(timeline))


def _start_time(backup: str) -> datetime:
    return datetime.strptime(backup, _ID).replace(tzinfo=UTC)


def _parse_time(text: str) -> datetime:
    """Parse seconds since 1970, or a time in UTC as rclone prints it."""
    if "T" in text:
        return datetime.fromisoformat(text).replace(tzinfo=UTC)
    try:
        return datetime.fromtimestamp(float(text), UTC)
    except (OverflowError, OSError) as error:
        raise ValueError(text) from error
