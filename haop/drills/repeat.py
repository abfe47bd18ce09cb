"""Runs drills one after the other."""

import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field

from haop.cluster import Cluster
from haop.drills.catalogue.base import Drill
from haop.drills.options import DrillOptions
from haop.drills.report import Report
from haop.drills.run import DrillRun
from haop.drills.series import Series, Suite
from haop.engines.base import SETTLED_SECONDS
from haop.errors import DeadlineExceeded
from haop.operations import status
from haop.system.progress import Progress
from haop.system.timings import scaled
from haop.system.waiting import wait_until

STEADY_SECONDS = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """Which drills to run, and how often. Each round has every drill once."""

    drills: tuple[Drill, ...]
    repeat: int = 1
    unavailable: Mapping[str, str] = field(default_factory=dict)  # drills that this cluster cannot run, and why
    options: DrillOptions | None = None
    seed: int | None = None  # for the order within each round, and for the instant of each fault

    def suite(self, reports: Sequence[Report], stopped: str | None = None) -> Suite:
        """The runs so far, by drill."""
        series = tuple(
            Series(
                fault=drill.name,
                wanted=self.repeat,
                stopped=stopped,
                reports=tuple(report for report in reports if report.fault == drill.name),
            )
            for drill in self.drills
        )
        return Suite(series=series, unavailable=self.unavailable, seed=self.seed, stopped=stopped)

    def run(self, cluster: Cluster, progress: Progress) -> Iterator[Report]:
        """Run them; each starts once the cluster is healthy again.

        Raises:
            NoPrimary: it was not healthy again within a minute; the next drill was not started.
        """
        chance = None if self.seed is None else random.Random(self.seed)  # noqa: S311 - not a secret
        total = self.repeat * len(self.drills)
        for number in range(total):
            if number % len(self.drills) == 0:
                queue = [*self.drills]
                if chance:
                    chance.shuffle(queue)
            if number:
                time.sleep(scaled(SETTLED_SECONDS))  # each begins in calm
                with suppress(DeadlineExceeded):  # the drill's own check reports the reason
                    wait_until(
                        lambda: _steady(cluster), deadline=STEADY_SECONDS, pause=0.1, waiting_for="a healthy cluster"
                    )
            drill = queue.pop(0)
            if chance:
                time.sleep(chance.random())
            with progress.step(f"drill {number + 1} of {total}: {drill.name}") as show:
                report = DrillRun(cluster, drill, _Details(show), self.options).run()
            yield report


def _steady(cluster: Cluster) -> bool:
    return status.disturbance(cluster, status.observe(cluster)) is None


class _Details:
    """Shows the steps of a drill as details of one step."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self._show = show

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        """Show that the step begins."""
        self._show(title)
        return nullcontext(self._show)
