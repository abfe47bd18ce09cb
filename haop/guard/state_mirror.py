"""The guard's thread that keeps the mirror of the state directory up to date, and completes a refill."""

import threading

from haop.core.project import Project
from haop.core.runtimes.compose import state_volume
from haop.core.state import mirror

_CHECK_SECONDS, _CHECKS_FOR_A_COPY = 1.0, 5


def keep_until(project: Project, until: threading.Event, *, is_service: bool) -> None:
    """Keep the state mirror up to date, and restore a lost state directory, until the event is set.

    A guard that is a service exits at that loss, and `guard.sh` restores the directory: the container's mount of all
    state directories may be gone, too.
    """
    while not until.is_set():
        state_volume.complete_refill(project)
        if copy := mirror.for_path(project.records):
            copy.catch_up()
            copy.prune()
        if is_service:
            until.wait(_CHECKS_FOR_A_COPY * _CHECK_SECONDS)
            continue
        for _ in range(_CHECKS_FOR_A_COPY):
            if not until.wait(_CHECK_SECONDS) and project.is_state_directory_lost:
                state_volume.refill(project)
