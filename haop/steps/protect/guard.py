"""The guard of a protected container. It follows the container and sends the alerts, and never starts or stops it.

No failover can be delayed here, so the monitoring runs in the same process, which halves the memory.
"""

import threading
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from haop.core.cluster import Cluster, trends
from haop.core.cluster.feature import features
from haop.errors import HaopError
from haop.guard import failed_services, process
from haop.guard.lifetime import Lifetime
from haop.guard.problems import Problems, describe_error, run_supervised
from haop.model.settings import ARCHIVE
from haop.steps.protect import provisional, renames, setup
from haop.steps.protect.records import NOT_RUNNING, Examination, Verdict
from haop.steps.protect.runtime import ContainerRuntime
from haop.system.clock import scaled

if TYPE_CHECKING:
    from collections.abc import Callable

    from haop.monitoring.snapshot import Sampler

_LOOK_SECONDS, _SESSION_SECONDS = 2.0, 30.0
_RESUBSCRIBE_SECONDS = 30.0
_SEARCH_SECONDS = 5.0  # The guard looks this often for a renamed container, while the protected one does not run.
_LATE_SAMPLE = 1.2  # intervals; a refresh of the monitoring begins some seconds after it is due


def run(cluster: Cluster, lock: process.GuardLock, until: threading.Event) -> None:
    """Run until the event is set, another guard has taken over, or the configuration has changed."""
    problems = Problems()
    lifetime = Lifetime(cluster.project, lock, lambda subject, error: problems.report(subject, describe_error(error)))
    lifetime.begin(until, problems)
    watch = _ContainerWatch(cluster, until)
    threads: dict[str, Callable[[], None]] = {
        "container": watch.follow,
        "events": watch.follow_events,
        "failed services": partial(failed_services.restart_until, cluster, until, problems, but=()),
        "trends": watch.sample_trends,
    }
    if cluster.project.spec.has_guard_threads:
        for feature in features(cluster.deployment):
            threads |= {name: partial(work, cluster, until) for name, work in feature.guard_threads(cluster).items()}
    if cluster.is_monitored:
        from haop.monitoring import of_guard, snapshot  # noqa: PLC0415 - it takes memory

        watch.sampler = snapshot.Sampler(cluster, stores_trends=True)
        threads["monitoring"] = partial(of_guard.run, cluster, until.wait, watch.sampler)
    for name, work in threads.items():
        run_supervised(name, work, until, problems)
    while not until.is_set() and lifetime.goes_on(next(iter(problems.current()), None)):
        try:
            process.write_status(cluster.project, {"doing": process.IDLE, "problems": problems.current()})
        except (HaopError, OSError) as error:
            problems.report("status", describe_error(error))
        until.wait(_LOOK_SECONDS)
    until.set()
    lifetime.end()


class _ContainerWatch:
    """Keeps the backups going through the starts and recreations of the user's container."""

    def __init__(self, cluster: Cluster, until: threading.Event) -> None:
        assert isinstance(cluster.runtime, ContainerRuntime)
        self._cluster, self._server, self._until = cluster, cluster.runtime.server, until
        self._start_with_rules = self._start_with_backups = self._start_with_provisional = ""
        self._next_search = self._next_attempt = 0.0
        self._attempts = 0
        self.sampler: Sampler | None = None  # of the monitoring, whose sessions save those of this class

    def follow_events(self) -> None:
        with suppress(HaopError):  # `follow` then asks Docker itself, and reports that it does not answer
            self._server.follow_changes(self._until)
        self._until.wait(_RESUBSCRIBE_SECONDS)

    def follow(self) -> None:
        """Examine the server after each start of its container, and now and then if no WAL arrives."""
        begun = time.monotonic()
        while time.monotonic() - max(begun, self.sampler.archive_seen_at if self.sampler else begun) < _SESSION_SECONDS:
            examined = self._server.examine()
            if examined.verdict is Verdict.OWN and examined.of != self._start_with_rules:
                with suppress(HaopError):  # it has stopped again; the status reports rules that stay away
                    setup.restore_rules(self._server.client())
                    self._start_with_rules = examined.of
            self._back_up_other_data(examined)
            if examined.why == NOT_RUNNING and time.monotonic() > self._next_search:
                self._next_search = time.monotonic() + _SEARCH_SECONDS
                if renames.follow(self._cluster.project, self._server.containers):
                    self._server.examine(again=True)
            if self._until.wait(_LOOK_SECONDS):
                return
        if not self._cluster.engine.observe().sender(ARCHIVE):  # an image may restart PostgreSQL within the container
            self._server.examine(again=True)

    def _back_up_other_data(self, examined: Examination) -> None:
        """Run the provisional backups for as long as the container runs on other data, and no longer."""
        containers, now = self._server.containers, time.monotonic()
        is_new_start = examined.of != self._start_with_backups
        if not examined.has_other_data:
            if is_new_start:  # Another container may get the server's address.
                provisional.stop(containers)
                self._start_with_backups = examined.of
            self._next_attempt, self._attempts = 0.0, 0
        elif is_new_start or now > self._next_attempt:
            self._attempts = 1 if is_new_start else self._attempts + 1
            self._start_with_backups = examined.of
            self._next_attempt = now + min(_LOOK_SECONDS * self._attempts, _SESSION_SECONDS)
            if examined.of != self._start_with_provisional or not provisional.runs(containers):
                with suppress(HaopError):  # The image may still run its init scripts; the status reports what stays.
                    provisional.start(self._server, self._cluster.secrets, self._cluster.project.spec.postgres)
                    self._start_with_provisional = examined.of

    def sample_trends(self) -> None:
        """Store a sample of the trends, unless the monitoring does."""
        interval = scaled(trends.INTERVAL_SECONDS)
        if not self.sampler or time.monotonic() - self.sampler.trends_stored_at > _LATE_SAMPLE * interval:
            trends.sample(self._cluster)
        self._until.wait(interval)
