"""What a repository has, and what can be restored with it: base backups, and the WAL after them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from haop.errors import Refused
from haop.model.lsn import Lsn

_ID = "%Y%m%dT%H%M%SZ"
_WITHIN = timedelta(seconds=1)  # the end of a range is known to the second


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """A base backup: a copy of the data directory, or what has changed since its parent."""

    id: str  # when it began, UTC
    parent: str | None
    timeline: int
    start: Lsn  # recovery needs the WAL from here
    end: Lsn  # and at least until there
    kibibytes: int
    ended: datetime
    kept: bool  # never removed
    usable: bool  # with all its parents

    @property
    def at(self) -> datetime:
        """When it began."""
        return _begun(self.id)


@dataclass(frozen=True, slots=True)
class Stretch:
    """WAL without a gap: the numbers of its first and last segment, and when they were written."""

    first: int
    last: int
    since: datetime
    until: datetime


@dataclass(frozen=True, slots=True)
class Point:
    """A restore point."""

    name: str
    lsn: Lsn
    at: datetime


@dataclass(frozen=True, slots=True)
class Undone:
    """What a restore of the whole cluster has taken back: the moments between its target and itself."""

    since: datetime
    until: datetime
    timeline: int  # the one that was left


@dataclass(frozen=True, slots=True)
class Range:
    """The moments that can be restored with one stretch of WAL, and its backups."""

    begin: datetime
    end: datetime
    backups: tuple[Backup, ...]
    stretch: Stretch

    def __str__(self) -> str:
        return f"{_text(self.begin)} to {_text(self.end)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Repository:
    """What `backup.sh state` prints."""

    backups: tuple[Backup, ...] = ()  # the oldest first
    stretches: tuple[Stretch, ...] = ()
    points: tuple[Point, ...] = ()
    undone: tuple[Undone, ...] = ()
    place: str = ""  # its folder
    timeline: int = 1  # the newest
    segment_bytes: int = 2**24
    current: datetime | None = None  # all WAL until then is there
    restorable: bool = True  # whether a backup leads to the present
    newest: datetime | None = None  # when the newest of these was begun
    anew: bool = False  # begun less than a week ago, although the cluster had an archive
    copied: datetime | None = None  # all that was there then is also in the other store
    elsewhere: str = ""  # the newest backup there
    uncopied: str | None = None  # why a later copy has failed
    uncopied_since: datetime | None = None
    untried: str | None = None  # why the last test has failed
    failed: str | None = None  # why the last scheduled backup has failed
    free_bytes: int | None = None  # of the disk
    free_share: float | None = None

    @property
    def ranges(self) -> tuple[Range, ...]:
        """What can be restored, the oldest first."""
        found = []
        for stretch in self.stretches:
            usable = tuple(backup for backup in self.backups if backup.usable and self._covers(stretch, backup))
            if usable:
                end = (
                    max(stretch.until, self.current or stretch.until)
                    if stretch is self.stretches[-1]
                    else stretch.until
                )
                found.append(Range(usable[0].ended, max(end, usable[0].ended), usable, stretch))
        return tuple(found)

    def _covers(self, stretch: Stretch, backup: Backup) -> bool:
        return stretch.first <= self.segment(backup.start) and self.segment(backup.end) <= stretch.last

    def segment(self, lsn: Lsn) -> int:
        """The number of the segment that has this position."""
        return lsn.position // self.segment_bytes


@dataclass(frozen=True, slots=True)
class Target:
    """What to restore: the state before a moment, a position or a restore point; none of these: the latest."""

    time: datetime | None = None
    lsn: Lsn | None = None
    name: str | None = None


@dataclass(frozen=True, slots=True)
class Choice:
    """How a target is reached."""

    backup: Backup
    timeline: int
    settings: tuple[str, ...]  # of PostgreSQL
    summary: str
    moment: datetime  # about when that was; not later

    @property
    def until_time(self) -> bool:
        """Whether the target is a time."""
        return any(setting.startswith("recovery_target_time=") for setting in self.settings)


def parse(lines: Iterable[str]) -> Repository:
    """Read what `backup.sh state` prints; lines that it does not print are ignored."""
    values: dict[str, object] = {}
    backups, stretches, points, undone = [], [], [], []
    for line in lines:
        match line.split():
            case ["backup", name, parent, timeline, start, end, size, ended, kept, usable]:
                backups.append(Backup(
                    id=name, parent=None if parent == "-" else parent, timeline=int(timeline), start=Lsn.parse(start),
                    end=Lsn.parse(end), kibibytes=int(size), ended=_moment(ended), kept=kept == "kept",
                    usable=usable == "yes",
                ))  # fmt: skip
            case ["wal", first, last, since, until]:
                stretches.append(Stretch(int(first), int(last), _moment(since), _moment(until)))
            case ["point", lsn, at, name, _]:
                points.append(Point(name, Lsn.parse(lsn), _moment(at)))
            case ["undone", since, until, timeline]:
                undone.append(Undone(_moment(since), _moment(until), int(timeline)))
            case ["history", timeline, size]:
                values |= {"timeline": int(timeline), "segment_bytes": int(size)}
            case ["current" | "copied" as name, at]:
                values[name] = _moment(at)
            case ["free", free, total]:
                values |= {"free_bytes": int(free) * 1024, "free_share": int(free) / max(int(total), 1)}
            case ["restorable", *backup]:
                values |= {"restorable": bool(backup), "newest": _begun(backup[0]) if backup else None}
            case ["anew", *_]:
                values["anew"] = True
            case ["uncopied", at, *words]:
                values |= {"uncopied": " ".join(words), "uncopied_since": _moment(at)}
            case ["place" | "failed" | "untried" | "elsewhere" as name, *words]:
                values[name] = " ".join(words)
    lists = {"backups": backups, "stretches": stretches, "points": points, "undone": undone}
    return Repository(**{name: tuple(found) for name, found in lists.items()}, **values)  # type: ignore[arg-type]


def choose(repository: Repository, target: Target) -> Choice:
    """The backup from which a target is reached soonest.

    Raises:
        Refused: it cannot be reached; with what can.
    """
    ranges = repository.ranges
    if not ranges:
        raise Refused("no backup can be restored", hint="see why: haop backup list")
    if target.time:
        return _by_time(repository, target.time)
    if target.lsn or target.name:
        return _by_position(repository, target)
    newest = ranges[-1]
    summary = f"the latest state, of {_text(newest.end)}"
    return Choice(newest.backups[-1], repository.timeline, (), summary, newest.end)


def _by_time(repository: Repository, time: datetime) -> Choice:
    undone = _undone(repository, time)
    before = undone.since if undone else time  # the backup must belong to the history of that moment
    for each in repository.ranges:
        if each.begin <= before < each.end + _WITHIN:
            backup = [backup for backup in each.backups if backup.ended <= before][-1]
            setting = f"recovery_target_time={time.astimezone(UTC).isoformat()}"
            timeline = undone.timeline if undone else repository.timeline
            return Choice(backup, timeline, (setting,), f"the state of {_text(time)}", time)
    raise _unreachable(_text(time), repository.ranges)


def _by_position(repository: Repository, target: Target) -> Choice:
    lsn, what, moment = target.lsn, f"the state at {target.lsn}", None
    if target.name:
        point = next((point for point in reversed(repository.points) if point.name == target.name), None)
        if point is None:
            known = ", ".join(dict.fromkeys(point.name for point in repository.points)) or "none"
            raise Refused(f"there is no restore point '{target.name}'", hint=f"restore points: {known}")
        lsn, what, moment = point.lsn, f"the restore point '{point.name}', of {_text(point.at)}", point.at
    assert lsn
    undone = _undone(repository, moment) if moment else None
    for each in repository.ranges:
        backups = [backup for backup in each.backups if backup.end <= lsn]
        if undone:  # the WAL after that is kept apart
            backups = [backup for backup in backups if backup.ended <= undone.since]
        if backups and (undone or repository.segment(lsn) <= each.stretch.last):
            settings = (f"recovery_target_lsn={lsn}", "recovery_target_inclusive=off")
            timeline = undone.timeline if undone else repository.timeline
            return Choice(backups[-1], timeline, settings, what, moment or backups[-1].ended)
    raise _unreachable(what, repository.ranges)


def _undone(repository: Repository, moment: datetime) -> Undone | None:
    """The restore that has taken this moment back."""
    return next((each for each in repository.undone if each.since < moment < each.until), None)


def _unreachable(what: str, ranges: Sequence[Range]) -> Refused:
    return Refused(f"cannot restore {what}", hint=f"possible: {'; '.join(map(str, ranges))}")


def _begun(backup: str) -> datetime:
    return datetime.strptime(backup, _ID).replace(tzinfo=UTC)


def _moment(seconds: str) -> datetime:
    return datetime.fromtimestamp(float(seconds), UTC)


def _text(moment: datetime) -> str:
    """In the operator's time zone: at night nobody wants to calculate. `haop restore --to-time` accepts it."""
    return moment.astimezone().isoformat(" ", "seconds")
