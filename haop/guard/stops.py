"""Tells a stop of the whole stack through Docker from a stop of the primary alone, which is a failure.

`docker compose stop`, `restart` and `down`, and a shutdown of the engine, signal all nodes at once. The guard then
pauses until Docker has started them again.
"""

import logging
import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import PurePosixPath

from haop.core.cluster import Cluster
from haop.core.project import claims, guard_hold
from haop.core.state.records.failover import PAUSE_DOWN, PAUSE_STOPPED
from haop.errors import HaopError
from haop.guard.observations import View
from haop.model.service import Request, State
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_OTHER_REQUESTS_SECONDS = 0.4  # after the request to one node, for those to the others
_REQUEST_SECONDS = 1.0  # after a clean exit, for its request: Docker may report that later than the kernel the exit
_REPLACE_SECONDS = 3.0  # after Compose has created the next container of a node, for its request to stop this one
_CHECK_SECONDS = 1.0
_START_SECONDS = 30.0  # after the start of one node, for the others
_ALIVE = {State.RUNNING, State.PAUSED}


class Stops:
    """Whether the stack is stopped on purpose."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._nodes = [node.name for node in cluster.project.spec.nodes]
        self._requested: dict[str, float] = {}  # when each node was asked to stop, until it starts again
        self._replaced_at = dict.fromkeys(self._nodes, -math.inf)
        self._is_deciding = False
        self._is_unrecorded = False  # the disk was too full for the pause
        self._checked_at, self._started_at = 0.0, math.inf

    def watch(self, until: threading.Event, wake: Callable[[], None]) -> None:
        """Read Docker's events, until the event is set or Docker stops."""
        try:
            for name, request in self._cluster.runtime.stop_requests(self._nodes, until):
                if request is Request.STOP:
                    self._is_deciding, self._requested[name] = True, time.monotonic()
                    self._pause_if_all_stop()
                elif request is Request.REPLACE:
                    self._replaced_at[name] = time.monotonic()
                else:
                    self._replaced_at[name] = -math.inf
                    self._requested.pop(name, None)
                    self._cluster.runtime.store_definition(name)
                self._is_deciding = False
                wake()
        except HaopError:  # other threads report that Docker is away
            until.wait(_CHECK_SECONDS)
        finally:
            self._requested.clear()
            self._is_deciding = False

    def _pause_if_all_stop(self) -> None:
        project, runtime = self._cluster.project, self._cluster.runtime
        pause = guard_hold.current_pause(project)
        # haop's own commands stop nodes, too. At the end of a timed pause the guard would start the nodes.
        if guard_hold.holding_command(project) or (pause and not pause.until):
            return
        if claims.claimed_services(project).issuperset(self._requested):
            return
        now = time.monotonic()
        due = {*self._requested, *(name for name, at in self._replaced_at.items() if now - at < _REPLACE_SECONDS)}
        if all(name in due or runtime.state(name).state not in _ALIVE for name in self._nodes):
            _LOG.info("Docker stops all nodes: the guard waits until they are started again")
            try:
                guard_hold.pause(project, None, PAUSE_STOPPED)
            except OSError:
                self._is_unrecorded = True

    def is_undecided(self, view: View) -> bool:
        """Return whether the guard must wait a moment: a node was stopped, and the others may be next."""
        now = time.monotonic()
        if self._is_deciding or any(now - at < _OTHER_REQUESTS_SECONDS for at in self._requested.copy().values()):
            return True
        recent = (node for node in view.nodes.values() if node.exit and now - node.exit.at < _REQUEST_SECONDS)
        return any(self._has_shut_down(n.name) for n in recent if n.name not in self._requested and not n.fenced)

    def _has_shut_down(self, name: str) -> bool:
        """Return whether a node has shut down cleanly.

        A server that is killed leaves its lock file.
        """
        with suppress(HaopError):  # it then counts as a crash, which the failover reports
            data = self._cluster.runtime.data
            return data is not None and not data.has_file(name, PurePosixPath("postmaster.pid"))
        return False

    def is_recorded(self) -> bool:
        pause = guard_hold.current_pause(self._cluster.project)
        return self._is_unrecorded or (pause is not None and pause.why in {PAUSE_DOWN, PAUSE_STOPPED})

    def is_stopped(self) -> bool:
        """Return whether Docker or `haop down` has stopped the nodes.

        Ends that pause once they have been started again.
        """
        if not self.is_recorded():
            self._started_at = math.inf
            return False
        if (now := time.monotonic()) - self._checked_at > _CHECK_SECONDS:
            self._checked_at = now
            with tolerated("the guard stays paused"), guard_hold.guard_may_act(self._cluster.project) as allowed:
                if allowed and self._have_started(now):
                    _LOG.info("the nodes were started again: the guard watches")
                    self._is_unrecorded = False
                    if self.is_recorded():
                        guard_hold.resume_after_stop(self._cluster.project)
        return True

    def _have_started(self, now: float) -> bool:
        runtime = self._cluster.runtime
        containers = filter(None, (runtime.containers(name).inspect(name) for name in self._nodes))
        any_runs = any(each["State"]["Running"] for each in containers)
        # The state of a stopped node is read from its volume, which is slow.
        states = {name: runtime.state(name) for name in self._nodes} if any_runs else {}
        running = {name for name, found in states.items() if found.state in _ALIVE}
        if not running or running & self._requested.copy().keys():
            self._started_at = math.inf
            return False
        self._started_at = min(self._started_at, now)
        is_whole = all(name in running or found.fenced for name, found in states.items())
        return is_whole or now - self._started_at > scaled(_START_SECONDS)
