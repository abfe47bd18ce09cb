"""Chooses the backup and the WAL for a recovery target, and decides whether they reach it. Pure.

A recovery stops after the last transaction that ended before the target, not before the first one after it, as
PostgreSQL's own targets do: DROP DATABASE and setval() take effect before their commit.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby

from haop.backup.commit import Commit, Histories
from haop.backup.repository import Backup, History, Repository, local_time
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.lsn import Lsn

_PAGE = 8192


@dataclass(frozen=True, slots=True)
class Target:
    """A recovery target: a time, an LSN, the name of a restore point or backup, or a commit to leave out.

    Default: the latest state.
    """

    time: datetime | None = None
    lsn: Lsn | None = None
    name: str | None = None
    before: Commit | None = None
    is_test: bool = False  # start from the newest backup, even if it is suspect


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """A target with the timeline history that contains it, and the candidate backups."""

    title: str
    history: History
    backups: tuple[Backup, ...]  # those that can reach the target, the best first
    time: datetime | None = None
    lsn: Lsn | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class WalRun:
    """Consecutive WAL segments, to be read from `start`."""

    start: Lsn
    segments: tuple[tuple[int, int], ...]  # timeline and number
    limit: Lsn | None = None  # the last segment is from an ancestor timeline, and is valid only up to this LSN
    gap: str | None = None  # the name of the first missing segment, if later ones exist

    @property
    def runs(self) -> list[str]:
        """The segments as `backup.sh` takes them: one `TIMELINE:FIRST:LAST` for each timeline."""
        runs = [[*run] for _, run in groupby(self.segments, lambda segment: segment[0])]
        return [f"{run[0][0]}:{run[0][1]}:{run[-1][1]}" for run in runs]

    def arguments(self, time: datetime | None = None, lsn: Lsn | None = None, end: Lsn | None = None) -> list[str]:
        """Return the arguments of `backup.sh scan`, to read up to `time` or `lsn`; `end` is the backup's end LSN."""
        until = min(filter(None, (lsn, self.limit)), default=None)
        limits = (str(each or "-") for each in (self.start, end, time and scan_time(time), until))
        return ["scan", *limits, *self.runs]


@dataclass(frozen=True, slots=True, kw_only=True)
class Scan:
    """The output of `backup.sh scan`; `templates/backup/scan.sh` explains the fields."""

    stop: Lsn | None = None
    commit: datetime | None = None
    later: Lsn | None = None
    end: Lsn | None = None
    damaged: str | None = None

    @classmethod
    def parse(cls, lines: Iterable[str]) -> Scan:
        """Parse the output of `backup.sh scan`, which has a name and a value on each line."""
        found = dict(line.split() for line in lines)
        stop, later, end = (Lsn.parse(found[name]) if name in found else None for name in ("stop", "later", "end"))
        commit = datetime.fromisoformat(found["commit"]).replace(tzinfo=UTC) if "commit" in found else None
        return cls(stop=stop, commit=commit, later=later, end=end, damaged=found.get("damaged"))


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """The backup that a recovery starts from, and the point where it stops."""

    title: str  # of the target
    backup: Backup
    timeline: int
    stop: Lsn  # the start of the last record to replay
    fork: str | None  # the segment and the offset at which the history leaves that timeline
    commit: datetime | None  # the time of the last replayed commit
    missing: str | None = None  # why the recovery stops before the target
    end: Lsn  # of the WAL that was read
    open_ended: bool = False  # the archive has no transaction after the target

    @property
    def reached(self) -> str:
        """The time of the last commit that the recovery replays, as text for the operator."""
        if self.commit:
            return f"last commit at {self.commit.astimezone().isoformat(' ', 'microseconds')}"
        return f"no commit after the backup of {local_time(self.backup.at)}"

    @property
    def summary(self) -> str:
        """The target and the last commit, as text for the operator."""
        doubt = (
            f"; backup {self.backup.id} may have damaged data: haop explain backup-untested"
            if self.backup.suspect
            else ""
        )
        return f"{'as much as is left of ' if self.missing else ''}{self.title} ({self.reached}{doubt})"


def scan_time(time: datetime) -> str:
    """Format a time as `backup.sh scan` takes it."""
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}"


def find_route(repository: Repository, target: Target, now: datetime) -> Route:
    """Find the timeline history that contains the target, and the backups that precede it.

    Raises:
        Refused: there is no such backup or restore point; the hint lists what can be restored.
    """
    if not any(each.intact for each in repository.backups):
        raise Refused(f"no backup can be restored{_damaged_backups_note(repository)}", hint="see why: haop backup list")
    title, history, lsn = "the latest state", repository.history, target.lsn
    if target.time:
        title = f"the state of {local_time(target.time)}"
        undone = next((each for each in repository.restores if each.at > target.time), None)
        history = repository.history_of(undone.left) if undone else history
    elif target.name:
        title, timeline, lsn = _resolve_name(repository, target.name)
        abandoned = (repository.history_of(each.left) for each in reversed(repository.restores))
        history = next(
            (each for each in (history, *abandoned) if each.has(timeline, lsn)), repository.history_of(timeline)
        )
    elif target.before:
        title, lsn = f"the state before commit {target.before}", target.before.lsn
        if not (containing := Histories(repository).containing(target.before)):
            error = _unreachable_error(f"{title}: the archive has no WAL at {lsn}", repository)
            hint = Hint(f"{error.hint}; list the commits: haop backup changes", includes=[error.hint])
            raise Refused(str(error), hint=hint)
        history = containing
    elif lsn:
        title = f"the state at {lsn}"
    backups = tuple(
        each
        for each in reversed(repository.backups)
        if each.intact
        and history.has(each.timeline, each.end)
        and (target.time is None or each.ended <= target.time)
        and (lsn is None or each.end <= lsn)
    )
    beyond = target.lsn and repository.number(Lsn(target.lsn.position - 1)) > max(
        repository.numbers(history), default=0
    )
    if not backups or beyond or (target.time and target.time > now):
        raise _unreachable_error(title, repository)
    # An incremental backup can have wrong rows, so it comes after the full backup of its chain.
    ranks = {backup.id: rank for rank, backup in enumerate(reversed(repository.backups))}
    backups = tuple(sorted(backups, key=lambda backup: (ranks[repository.chain(backup)[0]], bool(backup.parent))))
    if not target.is_test and backups[0].suspect:
        full = (backup for backup in backups if not backup.parent and not repository.is_standalone(backup))
        sound = next((backup for backup in full if not backup.suspect), None)
        backups = tuple(sorted(backups, key=lambda backup: backup is not sound))
    return Route(title=title, history=history, backups=backups, time=target.time, lsn=lsn)


def _resolve_name(repository: Repository, name: str) -> tuple[str, int, Lsn]:
    """Return title, timeline and LSN of the newest restore point with a name, else of the end of the backup."""
    if point := next((each for each in reversed(repository.points) if each.name == name), None):
        return f"the point '{name}', of {local_time(point.at)}", point.timeline, point.lsn
    if backup := next((each for each in repository.backups if each.id == name), None):
        return f"the end of backup {name}", backup.timeline, backup.end
    known = ", ".join(dict.fromkeys(each.name for each in repository.points)) or "none"
    raise Refused(f"there is no restore point '{name}'", hint=f"restore points: {known}")


def _unreachable_error(title: str, repository: Repository) -> Refused:
    """Return the error for a target that no backup can reach."""
    standalone = [
        f"--to-name {each.id}" for each in repository.backups if each.intact and repository.is_standalone(each)
    ]
    possible = "; ".join([*map(str, repository.ranges), *standalone])
    hint = f"possible: {possible}" if possible else "see why: haop backup list"
    return Refused(f"cannot restore {title}{_damaged_backups_note(repository)}", hint=hint)


def _damaged_backups_note(repository: Repository) -> str:
    names = sorted([*repository.unreadable, *(each.id for each in repository.backups if not each.intact)])
    return f"; damaged backups: {', '.join(names)}" if names else ""


def wal_run(repository: Repository, history: History, start: Lsn) -> WalRun:
    """Return the consecutive WAL segments of a timeline history from `start` up to the first missing one."""
    size, segments, limit = repository.segment_bytes, [], None
    number = repository.number(start)
    while (key := (history.timeline_of(number, size), number)) in repository.segments:
        segments.append(key)
        number += 1
    # A new timeline may have no WAL yet. The parent timeline's segment has all WAL up to the fork.
    for fork in reversed(history.forks):
        if not limit and repository.number(fork.at) == number and (fork.timeline, number) in repository.segments:
            segments.append((fork.timeline, number))
            limit = fork.at
    has_more = any(each > number for each in repository.numbers(history))
    return WalRun(start=start, segments=tuple(segments), limit=limit, gap=repository.name(*key) if has_more else None)


def wal_runs(repository: Repository, history: History) -> Sequence[WalRun]:
    """Return all WAL of a history, split at its gaps."""
    numbers = {*repository.numbers(history)}
    firsts = sorted(number for number in numbers if number - 1 not in numbers)
    return [wal_run(repository, history, Lsn(first * repository.segment_bytes)) for first in firsts]


def choose(repository: Repository, path: Route, backup: Backup, wal: WalRun, scan: Scan) -> Choice | None:
    """Return where a recovery from this backup stops; None if the backup is not consistent by then."""
    reached = scan.later or scan.end
    if reached is None or reached < backup.end or scan.stop is None:
        return None
    timeline = max(path.history.timeline_at(scan.stop), backup.timeline)
    end = path.history.end_of(timeline)
    fork = next((each for each in wal.segments if end and each[1] == repository.number(end)), None)
    at_limit = wal.limit is not None and reached >= wal.limit and not (path.lsn and path.lsn <= wal.limit)
    exact = (path.lsn is not None and reached >= path.lsn) or (path.time is not None and path.time == scan.commit)
    complete = not at_limit and (scan.later is not None or exact)
    return Choice(
        title=path.title,
        backup=backup,
        timeline=timeline,
        stop=scan.stop,
        commit=scan.commit,
        end=reached,
        fork=f"{repository.name(*fork)}:{end.position % repository.segment_bytes}" if fork and end else None,
        open_ended=not complete,
        missing=None if complete else _incomplete_reason(repository, path, wal, scan, reached),
    )


def rejection_reason(repository: Repository, path: Route, wal: WalRun, scan: Scan) -> str:
    """Return why a backup cannot be used for the target: it has later commits, or its WAL is damaged or missing."""
    if scan.later:
        return "it has commits after the target"
    number = wal.segments[-1][1] + 1 if wal.segments else repository.number(wal.start)
    following = repository.name(path.history.timeline_of(number, repository.segment_bytes), number)
    return f"WAL segment {scan.damaged} is damaged" if scan.damaged else f"WAL segment {following} is missing"


def _incomplete_reason(repository: Repository, path: Route, wal: WalRun, scan: Scan, reached: Lsn) -> str | None:
    """Return why the scanned WAL is incomplete; None if there is no sign of that."""
    if scan.damaged:
        return f"WAL segment {scan.damaged} is damaged at {reached}"
    if wal.gap:
        return f"WAL segment {wal.gap} is missing"
    if path.history == repository.history and (lost := lost_tail_reason(repository, wal, reached)):
        return lost
    if path.history == repository.history and not path.lsn:
        return None
    # In format 2, a history that a restore abandoned ends with a commit that is later than any target in it.
    ends = [each.end for each in repository.restores if each.end and each.left == path.history.timeline]
    return f"the archived WAL ends at {reached}" if path.lsn or not ends or reached < max(ends) else None


def lost_tail_reason(repository: Repository, wal: WalRun, reached: Lsn) -> str | None:
    """Return evidence that the current history had WAL after the last readable record; None if there is none."""
    if repository.history.timeline < repository.timeline:
        return f"the history file of timeline {repository.timeline} is missing or damaged"
    timeline, received = repository.health.received or (0, reached)
    if timeline < repository.timeline or (timeline == repository.timeline and received <= reached):
        return None
    # The primary may have been in the middle of a record, and then at the end of a page.
    last = (timeline, repository.number(Lsn(received.position - 1)))
    if received.position % _PAGE == 0 and last in wal.segments:
        return None
    return f"the archive had WAL until {received}, and what is left ends at {reached}"
