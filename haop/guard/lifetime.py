"""Decides for how long a guard's process runs, and keeps its state directory and its watchdog meanwhile."""

import logging
import threading
import time
from collections.abc import Callable
from functools import partial

from haop.agent import docker_socket
from haop.core.project import CONFIG, Project, applied, guard_exit
from haop.core.state import mirror
from haop.guard import own_container, process
from haop.guard.problems import Problems, run_supervised
from haop.guard.process import GuardLock

_LOG = logging.getLogger(__name__)
_CHECK_SECONDS, _GONE_SECONDS, _BEAT_SECONDS = 1.0, 5.0, 5.0


class Lifetime:
    """The time from a guard's start until another guard has taken over, or its configuration is gone.

    A service also ends when another configuration is applied, or Docker has a new socket. Docker starts it again.
    """

    def __init__(self, project: Project, lock: GuardLock, report: Callable[[str, Exception], object]) -> None:
        self._project, self._lock, self._report_problem = project, lock, report
        self._is_service = own_container.is_service(project)
        self._state_directory_stamp = own_container.state_directory_stamp(project)
        self._checked_at = self._beat_due = 0.0
        self._project_seen_at = time.monotonic()

    def begin(self, until: threading.Event, problems: Problems) -> None:
        """Record the guard's start, and mirror the state directory until the event is set."""
        if self._is_service:
            guard_exit.record_start(self._project)
        if self._project.records == self._project.state_directory:
            run_supervised("home", partial(self._mirror_state, until), until, problems)

    def end(self) -> None:
        """Record that the guard exits on purpose, and bring the mirror up to date."""
        if self._is_service:
            guard_exit.announce(self._project)
        if copy := mirror.for_path(self._project.records):
            copy.catch_up()

    def _mirror_state(self, until: threading.Event) -> None:
        from haop.guard import state_mirror  # noqa: PLC0415 - a cluster of local processes needs no library of Docker

        state_mirror.keep_until(self._project, until, is_service=self._is_service)

    def goes_on(self, runtime_problem: str | None) -> bool:
        """Return whether this guard still holds the lock, and its configuration still exists; checked each second."""
        if (now := time.monotonic()) - self._checked_at < _CHECK_SECONDS:
            return True
        self._checked_at = now
        if self._is_service:
            if now >= self._beat_due:
                own_container.beat(process.STALLED_SECONDS)
                self._beat_due = now + _BEAT_SECONDS
            if why := self._why_restart(runtime_problem):
                _LOG.info("%s: the guard restarts", why)
                return False
        if (self._project.source / CONFIG).exists():
            self._project_seen_at = now
        elif now - self._project_seen_at > _GONE_SECONDS:  # an editor may replace the file
            _LOG.info("%s no longer exists: the guard exits", self._project.source / CONFIG)
            return False
        try:
            if self._lock.keep():
                return True
        except OSError as error:  # no other guard can take the lock either: watch, and do not act
            self._report_problem("lock", error)
            return True
        _LOG.info("another guard has taken over: this guard exits")
        return False

    def is_outdated(self) -> bool:
        """Return whether this guard is a service that will restart, because another configuration was applied."""
        return self._is_service and applied.version(self._project) != self._project.applied_version

    def extend_watchdog(self, seconds: float) -> None:
        """Give one action so many seconds; the next check sets the usual limit again."""
        if self._is_service:
            own_container.beat(seconds)
            self._beat_due = 0.0

    def _why_restart(self, runtime_problem: str | None) -> str | None:
        if own_container.state_directory_stamp(self._project) != self._state_directory_stamp:
            return "the cluster's state directory was removed or taken over"
        if self.is_outdated() or own_container.has_new_owner(self._project):
            return "another configuration was applied"
        if runtime_problem and docker_socket.is_replaced():
            return "Docker has a new socket"
        return None
