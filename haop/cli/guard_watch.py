"""Runs the guard in this process, until a signal stops it.

It imports neither typer nor the other commands, which would take memory for as long as the guard runs.
"""

import _thread
import gc
import logging
import signal
import threading
from collections.abc import Iterator, Set
from contextlib import contextmanager
from pathlib import Path

from haop.core import project
from haop.core.cluster import Cluster
from haop.core.operations import lost_state_directory
from haop.core.project import applied, guard_exit
from haop.core.state import directory
from haop.errors import Refused
from haop.guard import own_container, process
from haop.model.config import limits
from haop.system import priority, privileges

_LOG = logging.getLogger("haop.guard")
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def watch(found: project.Project) -> Set[int]:
    """Run the guard with the applied configuration, until a signal stops it; an action in progress is completed.

    Returns the signals that it has received.

    Raises:
        Refused: a guard for this cluster is already running, or its engine promotes by itself.
    """
    cluster = Cluster.of(found)
    fails_over = cluster.deployment.manages_nodes
    if fails_over and cluster.engine.guard_operations is None:
        raise Refused(limits.GUARD.reason, hint=limits.GUARD.instead)
    is_service = own_container.is_service(found)
    form = "UTC [%(process)d] %(levelname)s:  haop: " if is_service else ""  # what `haop logs` reads
    logging.basicConfig(format=f"%(asctime)s.%(msecs)03d {form}%(message)s", datefmt="%Y-%m-%d %H:%M:%S")
    _LOG.setLevel(logging.INFO)
    if is_service:
        own_container.beat(process.STALLED_SECONDS)
    with _until_signal() as (stop, received):
        if is_service and not _await_turn(found, stop):
            guard_exit.announce(found)
        else:
            (_guard_cluster if fails_over else _watch_container)(cluster, stop)
    return received


def _guard_cluster(cluster: Cluster, stop: threading.Event) -> None:
    from haop.guard.loop import Guard

    with priority.raise_priority() as (granted, lateness), process.hold_lock(cluster.project, granted) as lock:
        gc.freeze()  # so that a garbage collection during a failover does not scan all modules
        Guard(cluster, lock, lateness.seconds).run(stop)


def _watch_container(cluster: Cluster, stop: threading.Event) -> None:
    from haop.steps.protect import guard

    with process.hold_lock(cluster.project) as lock:
        guard.run(cluster, lock, stop)


@contextmanager
def _until_signal() -> Iterator[tuple[threading.Event, Set[int]]]:
    stop, received = threading.Event(), set[int]()

    def handle(number: int, _frame: object) -> None:
        received.add(number)
        # The interrupted code may hold the event's lock, or one of `threading`, and would never go on.
        _thread.start_new_thread(stop.set, ())

    handlers = [signal.signal(number, handle) for number in _SIGNALS]
    try:
        yield stop, received
    finally:
        for number, handler in zip(_SIGNALS, handlers, strict=True):
            signal.signal(number, handler)


def _await_turn(found: project.Project, stop: threading.Event) -> bool:
    """Idle while another guard runs, or none is wanted: Docker would restart a service that exits, again and again."""
    if process.running_guard(found):
        _LOG.info("another guard is running: this one waits")
    while process.running_guard(found) or not found.spec.guard.enabled:
        own_container.beat(process.STALLED_SECONDS)
        if stop.wait(1) or applied.version(found) != found.applied_version:
            return False
    return True


def _report_end(found: project.Project) -> None:
    for number in _SIGNALS:  # a shutdown may send SIGHUP after SIGTERM
        signal.signal(number, signal.SIG_IGN)
    from haop.monitoring import last_message

    last_message.send_unless_restarted(Cluster.of(found))


def run(folder: Path) -> None:
    """Run the guard of a project folder or a state directory, and send a last alert if a shutdown ends it."""
    if folder.parent != directory.ROOT:
        privileges.become_owner(folder, (folder / project.CONFIG).resolve())
        lost_state_directory.refill(folder)
    found = project.load_for_guard(folder)
    if found.is_applied and found.spec.guard_is_service and not own_container.is_service(found):
        raise Refused("the guard of this cluster is a service of its stack", hint="haop guard uninstall")
    received = watch(found)
    if received and process.PLANNED_STOP not in received and not found.spec.guard_is_service:
        _report_end(found)
