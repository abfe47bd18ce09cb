"""The source's guard keeps its application stopped only while `haop promote` on the follower keeps asking for that.

So the application runs again if that command is killed, or the network fails, before the source has yielded.
"""

from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from haop.application import stopping
from haop.core.project import Project, locks
from haop.core.state.records.pairing import Stage
from haop.errors import HaopError, Refused
from haop.steps.file_sync import synced_mounts
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.tolerance import tolerated

SECONDS = 20.0
_RETRY_SECONDS = 10.0
_REPEAT = "repeat the command; or stop the application yourself, then: haop promote --no-start-application"


class Lease:
    """Keeps the source's application stopped for as long as the follower renews its request.

    Docker's work has a thread of its own: a long grace period must not delay a fence.
    """

    def __init__(self, project: Project, clock: Clock = SYSTEM_CLOCK) -> None:
        self._project, self._clock = project, clock
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="application")
        self._stop: Future[None] | None = None  # None: no lease is held
        self._reconciling: Future[None] | None = None
        self._due_at = clock.monotonic()
        self._is_retired = False

    def close(self) -> None:
        """Shut down the background thread without waiting; the application is not started again."""
        self._worker.shutdown(wait=False, cancel_futures=True)

    def begin(self) -> Mapping[str, Any]:
        """Begin to stop the application in the background for a switchover, and return `{"is_stopped": ...}`.

        The stop is a lease: unless `renew` is called in time, a source starts its application again.
        """
        self._stop = self._worker.submit(stopping.stop, self._project)
        return self.renew()

    def renew(self) -> Mapping[str, Any]:
        """Keep the application stopped for another `SECONDS`, and return `{"is_stopped": ...}`.

        Raises `Refused` if the lease has ended, or the stop has failed.
        """
        if not self._stop:
            raise Refused("it has started its application again", hint=_REPEAT)
        is_done = self._stop.done()
        if is_done and (error := self._stop.exception()):
            raise Refused(f"its application did not stop: {error}", hint=_REPEAT)
        self._due_at = self._clock.monotonic() + SECONDS
        return {"is_stopped": is_done}

    def end(self) -> None:
        """Stop holding the application down, so that a source starts it at the next `reconcile_application`."""
        self._stop, self._due_at = None, self._clock.monotonic()

    def require_unbroken(self) -> None:
        """Renew the lease, and raise `Refused` if the application may have written files since it was stopped."""
        self.renew()
        if running := stopping.running_services(self._project):
            raise Refused(f"another program has started {', '.join(running)} there", hint=_REPEAT)

    def reconcile_application(self, stage: Stage) -> None:
        """Restart the stopped application on a source, or keep it stopped on a follower or demoted machine.

        Nothing happens while a switchover holds the application down. Call it often. It does not block.
        """
        if self._clock.monotonic() < self._due_at or (self._reconciling and not self._reconciling.done()):
            return
        self._stop, self._due_at = None, self._clock.monotonic() + _RETRY_SECONDS
        self._reconciling = self._worker.submit(self._reconcile_application, stage)

    def _reconcile_application(self, stage: Stage) -> None:
        project = self._project
        with tolerated("the application's containers do not fit this machine's role", HaopError, OSError):
            if (running := locks.command_record(project)) and running.get("command") in {"promote", "follow"}:
                return
            if stage is Stage.SOURCE:
                stopping.restore_containers(project, starts=True)
            elif stage in {Stage.FOLLOWER, Stage.DEMOTED} and not self._is_retired:
                has_copy = synced_mounts.read_if_enabled(project)
                if (
                    has_copy and stage is Stage.DEMOTED
                ):  # The promotion could not reach it, and its jobs would run twice.
                    stopping.stop(project)
                if has_copy or stopping.stopped_services(project):
                    stopping.keep_stopped(project)
                self._is_retired = True
