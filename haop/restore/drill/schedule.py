"""Decides when the drill runs by itself, and is the guard's thread that starts it in a process of its own."""

import logging
import sys
import threading
import time

from haop.backup.config import Offsite
from haop.backup.records import OffsiteDrill
from haop.backup.store.last_drill import LastDrill, store_digest
from haop.core.cluster import Cluster
from haop.core.project import Project, locks
from haop.core.project.identity import records_of
from haop.core.state.records import pairing
from haop.guard import process
from haop.model.config.spec import ClusterSpec
from haop.restore.drill.records import DRILL_ACCESS, FRUITLESS_DOWNLOADS, Downloads
from haop.system import programs
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS = 30, 960  # it doubles while a due drill gets no verdict
PROGRAM = ("-P", "-m", "haop.restore.drill.scheduled")
_LOG = logging.getLogger("haop.guard")
_FIRST_RETRY_SECONDS = 3600.0
_PROMPT_DOWNLOADS = 2  # a drill that has yielded once is repeated at once


def every_seconds(spec: ClusterSpec) -> float:
    """Return the time between two scheduled drills; 0 if there are none. A rehearsal is not production."""
    offsite = spec.sidecars.get(Offsite.name)
    return (offsite.drill_seconds or 0) if isinstance(offsite, Offsite) and not spec.rehearsal else 0


def is_due(last: OffsiteDrill | None, store: str, every: float, now: float) -> bool:
    """Return whether a drill of the store with this digest is due. Pure.

    A failed drill is repeated after an hour, and then ever more rarely, because each one pays for its downloads.
    """
    if not last or last.store != store:
        return True
    return _has_passed(min(every, _retry_seconds(last.failures)) if last.failures else every, last.at, now)


def may_download(fruitless: Downloads, every: float, now: float) -> bool:
    """Return whether a drill may begin after others have yielded or were killed, and have paid for nothing. Pure."""
    failures = fruitless.count - _PROMPT_DOWNLOADS + 1
    return failures < 1 or _has_passed(min(every, _retry_seconds(failures)), fruitless.at, now)


def _retry_seconds(failures: int) -> float:
    return _FIRST_RETRY_SECONDS * 4.0 ** min(failures - 1, 10)


def _has_passed(seconds: float, since: float, now: float) -> bool:
    return not 0 <= now - since < seconds  # the clock may have been set back


def is_due_for(project: Project) -> bool:
    """Return whether this machine takes the writes, and its store needs a drill."""
    stage, every = pairing.stage_of(project.records), every_seconds(project.spec)
    if not every or (stage and not stage.claims_writes) or not DRILL_ACCESS.exists(project):
        return False
    fruitless, now = FRUITLESS_DOWNLOADS.read(project) or Downloads(), time.time()
    return may_download(fruitless, every, now) and is_due(
        LastDrill.of(project).load(), store_digest(project), every, now
    )


def supervise(cluster: Cluster, until: threading.Event) -> None:
    """Start each drill that is due, until the event is set. The guard's own memory is locked, and its priority high."""
    project, pause = cluster.project, FIRST_PAUSE_SECONDS
    folder = project.root if records_of(project.root) == project.records else project.records
    while not until.wait(scaled(pause)):
        if not is_due_for(project):
            pause = FIRST_PAUSE_SECONDS
        elif not locks.command_record(project):
            pause = min(2 * pause, LONGEST_PAUSE_SECONDS)
            program = ("nice", "-n", "19", sys.executable, *PROGRAM, str(folder))
            with tolerated("the scheduled offsite drill did not run"):
                output = programs.stream(program, _LOG.warning, environment=process.inherited_environment())
                if result := b"".join(output).decode(errors="replace").strip():
                    _LOG.info("%s", result)
