"""The recent history of disks and counters, for findings that need a rate. Only `sample` writes it."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from datetime import datetime
from itertools import pairwise
from typing import Any

from haop.clients.postgres import observe, stats
from haop.clients.postgres.connection import Unanswered
from haop.core.cluster import Cluster, certificate_expiry
from haop.core.project import Project
from haop.core.state.records.operations import TRENDS
from haop.model.server import Role
from haop.model.service import DiskFacts
from haop.system.clock import SYSTEM_CLOCK, scaled

INTERVAL_SECONDS = 60.0
_FRESH_SECONDS = 1.5 * INTERVAL_SECONDS
_KEPT_SECONDS = 6 * 3600.0
_DENSE_SECONDS, _SPARSE_STEP_SECONDS = 3600.0, 600.0  # of older samples, one in each step is kept
_MAX_SAMPLES = 120
_RATE_WINDOWS_SECONDS = (1800.0, _KEPT_SECONDS)  # for a sudden growth, and for a slow one
_RATE_MIN_SECONDS, _RATE_STALE_SECONDS = 600.0, 300.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Counters:
    """The counters of a server, or their increase."""

    deadlocks: int = 0
    checkpoints_timed: int = 0
    checkpoints_requested: int = 0
    timeline: int = 0  # of a primary; 0 for a standby


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The disks, counters and certificates that could be read at one moment."""

    at: float  # seconds since 1970
    disks: Mapping[str, DiskFacts] = field(default_factory=dict)
    counters: Mapping[str, Counters] = field(default_factory=dict)
    certificates: Mapping[str, float] = field(default_factory=dict)  # when each ends, like `at`


@dataclass(frozen=True, slots=True)
class History:
    """Samples, the oldest first, as seen at `now`."""

    samples: Sequence[Sample]
    now: float

    def within(self, seconds: float) -> list[Sample]:
        """Return the samples of the last seconds; none from the future, which a clock that was set back leaves."""
        return [each for each in self.samples if 0 <= self.now - each.at <= seconds]

    @property
    def fresh(self) -> Sample | None:
        """The newest sample, if the next one is not overdue."""
        return next(reversed(self.within(scaled(_FRESH_SECONDS))), None)

    def increase(self, node: str, seconds: float) -> Counters:
        """Return how much a node's counters have grown. A step with a reset adds nothing.

        Checkpoints count only while the node stayed primary: a standby counts its attempts at restartpoints there.
        """
        steps = [*pairwise(each.counters[node] for each in self.within(seconds) if node in each.counters)]
        as_primary = [(a, b) for a, b in steps if a.timeline == b.timeline == steps[-1][1].timeline != 0]
        return Counters(
            deadlocks=sum(max(0, b.deadlocks - a.deadlocks) for a, b in steps),
            checkpoints_timed=sum(max(0, b.checkpoints_timed - a.checkpoints_timed) for a, b in as_primary),
            checkpoints_requested=sum(max(0, b.checkpoints_requested - a.checkpoints_requested) for a, b in as_primary),
        )

    def seconds_left(self, node: str, disk: DiskFacts) -> float | None:
        """Return the time until a node's disk is full at the present rate.

        Returns None if it does not fill, or that is unknown.
        """
        rate = max(self._fill_rates(node, disk.filesystem), default=0.0)
        return disk.free_bytes / rate if rate > 0 else None

    def _fill_rates(self, node: str, filesystem: str) -> Iterator[float]:
        """Yield the bytes a second by which a disk fills, for each time window.

        Each is the median of the window's thirds, so that one large file is not taken for a rate.
        """
        for window in _RATE_WINDOWS_SECONDS:
            free = {
                each.at: disk.free_bytes
                for each in self.within(window)
                if (disk := each.disks.get(node)) and disk.filesystem == filesystem
            }
            first, last = min(free, default=0.0), max(free, default=0.0)
            if last - first < _RATE_MIN_SECONDS or self.now - last > _RATE_STALE_SECONDS:
                continue
            cuts = {min((abs(at - first - (last - first) * third / 3), at) for at in free)[1] for third in range(4)}
            if len(cuts) == 4:
                yield sorted((free[a] - free[b]) / (b - a) for a, b in pairwise(sorted(cuts)))[1]

    def thinned(self) -> list[Sample]:
        """Return the samples to store: all recent ones, and the older ones at longer intervals."""
        dense = self.within(_DENSE_SECONDS)
        older = self.within(_KEPT_SECONDS)[: -len(dense) or None]
        sparse = {each.at // _SPARSE_STEP_SECONDS: each for each in older}
        return [*sparse.values(), *dense][-_MAX_SAMPLES:]


def read(project: Project) -> History:
    """Return the stored samples; none if the file is missing or damaged."""
    try:
        samples = [_parsed(each) for each in TRENDS.read_if_intact(project) or ()]
    except ValueError, TypeError, KeyError, AttributeError:
        samples = []
    return History(samples, SYSTEM_CLOCK.now().timestamp())


def _parsed(stored: Mapping[str, Any]) -> Sample:
    return Sample(
        at=float(stored["at"]),
        disks={name: DiskFacts(**disk) for name, disk in stored["disks"].items()},
        counters={name: Counters(**counters) for name, counters in stored["counters"].items()},
        certificates={name: float(end) for name, end in stored["certificates"].items()},
    )


def sample(cluster: Cluster) -> Sample:
    """Store and return a sample of the nodes' disks and counters; call it every `INTERVAL_SECONDS`.

    A node that is down is left out; a full disk loses the sample.
    """
    names = [node.name for node in cluster.project.spec.nodes]
    with ThreadPoolExecutor(2 * len(names), thread_name_prefix="trends") as pool:
        disks = zip(names, pool.map(cluster.runtime.disk, names), strict=True)
        answers = zip(names, pool.map(lambda name: _counters(cluster, name), names), strict=True)
        counters = {name: answer for name, answer in answers if answer}
    ends = certificate_expiry.examine(cluster, without=set(names) - counters.keys())
    before = read(cluster.project)
    new = Sample(
        at=before.now,
        disks={name: disk for name, disk in disks if isinstance(disk, DiskFacts)},
        counters=counters,
        certificates={name: end.timestamp() for name, end in ends.items() if isinstance(end, datetime)},
    )
    samples = [asdict(each) for each in History([*before.samples, new], before.now).thinned()]
    with suppress(OSError):
        if cluster.project.records.is_dir():  # a project that was deleted must not come back
            TRENDS.write(cluster.project, samples)
    return new


def _counters(cluster: Cluster, name: str) -> Counters | None:
    try:
        with cluster.connected(name) as link:
            role, timeline = observe.role_and_timeline(link)
            found = stats.read(link, link.info.server_version // 10000)
    except Unanswered:
        return None
    return Counters(
        deadlocks=found.deadlocks,
        checkpoints_timed=found.checkpoints_timed,
        checkpoints_requested=found.checkpoints_requested,
        timeline=timeline if role is Role.PRIMARY else 0,
    )
