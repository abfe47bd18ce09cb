"""Chooses the snapshots whose files fit the database at a recovery target."""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import pairwise, zip_longest

from haop.application.nesting import is_in
from haop.backup import choice
from haop.backup.choice import Route, Target
from haop.backup.files.manifest import ROOT, Manifest
from haop.backup.files.protocol import (
    MOVED,
    NAME,
    PAIRED,
    PREVIOUS,
    PREVIOUS_END,
    REHEARSAL,
    REPAIRED,
    WAL_POSITION,
    Snapshot,
)
from haop.backup.layout import PROVISIONAL
from haop.backup.repository import Repository, local_time
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.model.text import elapsed_seconds
from haop.system.clock import SYSTEM_CLOCK

DAMAGED = "this snapshot was damaged: some of its files are missing or incomplete"


@dataclass(frozen=True, slots=True)
class Choice:
    """The snapshot to restore, and the one after it."""

    snapshot: Snapshot
    following: Snapshot | None = None
    until: float | None = None  # the target's time; None for an LSN, whose time only the WAL has
    is_exact: bool = False  # the snapshot was taken for the target
    fuller: Snapshot | None = None  # the one before the largest loss of files, if it has more files
    notes: tuple[str, ...] = ()  # about the mounts that come from another snapshot

    @property
    def is_late(self) -> bool:
        """Whether no snapshot is older than the target."""
        return not self.is_exact and self.until is not None and self.until < self.snapshot.began

    def remarks(self) -> Iterator[str]:
        """Yield how the files may differ from those at the target."""
        if REPAIRED in self.snapshot.tags:
            yield DAMAGED
        yield from self.notes
        yield from self.uncertainties()

    def uncertainties(self) -> Iterator[str]:
        """Yield what the time between the snapshot and the target means."""
        began, until = self.snapshot.began, self.until
        if self.is_exact:
            return
        if self.is_late:
            yield f"no snapshot is older than the target, so the files are those of {moment(began)}"
            return
        period = f"from {moment(began)} to the target"
        if until is not None and int(until) == int(began):
            period = f"in the second {moment(began)}"
        elif until is not None:
            period = f"from {moment(began)} to {moment(until)} ({elapsed_seconds(int(until) - int(began))})"
        if self.following:
            yield (
                f"some uploads {period} may be missing: the next snapshot adds those in data mounts that do not look "
                f"like code, and that were unchanged at {moment(self.following.began)}"
            )
        else:
            yield f"uploads and other changes of files {period} may be missing"


def moment(seconds: float) -> str:
    """Format seconds since 1970 in the operator's time zone."""
    return local_time(datetime.fromtimestamp(seconds, UTC))


def dump_ages(manifest: Manifest, path: str = ROOT) -> Iterator[str]:
    """Yield a line for each dump that a restore of this path of the snapshot loads."""
    for service, dump in manifest.dumps.items():
        if is_in(dump.folder, path) or is_in(path, dump.folder):
            age = elapsed_seconds(max(0, int(SYSTEM_CLOCK.now().timestamp() - dump.at)))
            when = f"{moment(dump.at)}, {age} ago"
            yield f"the database of {service} comes from its dump of {when}, and lacks later writes"


def of_cluster(snapshots: Sequence[Snapshot], cluster_id: str | None, begun: datetime | None) -> list[Snapshot]:
    """Return a cluster's own snapshots, and those of its predecessors.

    A rehearsal and a lost machine that has returned write to the same store. `begun` is the start of its line.
    """
    first = min((each.began for each in snapshots if each.cluster_id == cluster_id), default=None)
    starts = filter(None, (first, begun.timestamp() if begun and cluster_id else None))
    start = max(starts, default=math.inf)
    last = max((each.began for each in snapshots if each.cluster_id == cluster_id and PAIRED in each.tags), default=0)

    def is_predecessor(other: Snapshot) -> bool:  # a source and its follower take turns
        return other.began < (max(start, last) if PAIRED in other.tags else start) and REHEARSAL not in other.tags

    return [each for each in snapshots if each.cluster_id == cluster_id or is_predecessor(each)]


def at_time(snapshots: Sequence[Snapshot], time: float) -> Choice:
    """Choose the last snapshot that was complete at a time; else the first one."""
    index = max((index for index, each in enumerate(snapshots) if each.ended <= time), default=0)
    following = snapshots[index + 1] if index + 1 < len(snapshots) and snapshots[index].began < time else None
    return Choice(snapshots[index], following, time, fuller=_fuller(snapshots, snapshots[index]))


def for_target(snapshots: Sequence[Snapshot], target: Target, backups: Repository, end: datetime) -> Choice:
    """Choose among the snapshots, of which there is at least one. `end` is the time of the latest state.

    Raises:
        Refused: the database's backups have no such name or LSN.
    """
    if target.time:
        return at_time(snapshots, target.time.timestamp())
    if target == Target():
        # The files beside other data belong to those data.
        snapshots = [each for each in snapshots if (PROVISIONAL in each.tags) == backups.provisional] or snapshots
        if backups.ended:  # a later version of the database has the later files
            return at_time(snapshots, backups.ended.timestamp())
        followed = {each.tags.get(PREVIOUS) for each in snapshots}
        last = [each for each in snapshots if each.id not in followed][-1]
        until = max(end.timestamp(), last.ended)
        return Choice(last, until=until, is_exact=MOVED in last.tags, fuller=_fuller(snapshots, last))
    route = choice.find_route(backups, target, end)
    if not target.name:
        limit = backups.ended.timestamp() if backups.ended else math.inf
        pairs = zip_longest(snapshots, snapshots[1:])
        earlier = [each.ended for each, following in pairs if each.began < limit and _precedes(each, following, route)]
        chosen = at_time(snapshots, max([_known_time(backups, route), *earlier]))
        return replace(chosen, until=None)
    times = [each.at for each in backups.points if each.name == target.name]
    time = (times or [each.ended for each in backups.backups if each.id == target.name])[-1].timestamp()
    own = next((each for each in snapshots if each.tags.get(NAME) == target.name and each.ended >= time), None)
    if not own:
        return at_time(snapshots, time + 1)  # whole seconds are stored
    return Choice(own, until=time, is_exact=True, fuller=_fuller(snapshots, own))


def without_database(snapshots: Sequence[Snapshot], target: Target) -> Choice:
    """Choose among the snapshots of a stack that has no other backups. Refuses a target that needs WAL."""
    if target == Target():
        return for_target(snapshots, target, Repository(), SYSTEM_CLOCK.now())
    return replace(at_time(snapshots, time_without_database(snapshots, target)), is_exact=bool(target.name))


def time_without_database(snapshots: Sequence[Snapshot], target: Target) -> float:
    """Return the time of a target in a stack that has only snapshots. Refuses a target that needs WAL."""
    if target.time:
        return target.time.timestamp()
    if not target.name:
        raise Refused("this stack has only snapshots, and so no commit and no LSN", hint="name a time: --to-time")
    if not (ends := [snapshot.ended for snapshot in snapshots if snapshot.tags.get(NAME) == target.name]):
        names = dict.fromkeys(snapshot.tags[NAME] for snapshot in snapshots if NAME in snapshot.tags)
        hint = f"there are: {', '.join(names)}" if names else "name a time: --to-time"
        raise Refused(f"there is no restore point {target.name}", hint=hint)
    return ends[-1]


def wal_position(snapshot: Snapshot, tag: str = WAL_POSITION) -> tuple[int, Lsn] | None:
    """Return the timeline and the LSN in a snapshot's tag, if it has that."""
    with suppress(KeyError, ValueError):
        timeline, _, lsn = snapshot.tags[tag].partition(":")
        return int(timeline), Lsn.parse(lsn)
    return None


def _fuller(snapshots: Sequence[Snapshot], chosen: Snapshot) -> Snapshot | None:
    steps = [*pairwise(snapshots[: snapshots.index(chosen) + 1])]
    before, _ = max(reversed(steps), key=lambda step: step[0].files - step[1].files, default=(chosen, chosen))
    return before if before.files > chosen.files else None


def _precedes(snapshot: Snapshot, following: Snapshot | None, route: Route) -> bool:
    """Return whether a snapshot was complete at the route's LSN; of the last one only the start is known."""
    start = wal_position(snapshot)
    is_successor = following and following.cluster_id == snapshot.cluster_id
    end = wal_position(following, PREVIOUS_END) if following and is_successor else None
    return bool(start and route.lsn and max(start, end or start)[1] <= route.lsn and route.history.has(*start))


def _known_time(backups: Repository, route: Route) -> float:
    """Return the latest time that certainly precedes the route's LSN."""
    assert route.lsn
    points = (
        each.at for each in backups.points if each.lsn <= route.lsn and route.history.has(each.timeline, each.lsn)
    )
    return max([*points, *(each.ended for each in route.backups)]).timestamp()
