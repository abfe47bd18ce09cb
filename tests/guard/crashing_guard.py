"""A guard that sends itself SIGKILL at a given step of its next failover or rejoin."""

import os
import signal
import sys
import threading
from pathlib import Path
from typing import Any

from haop.core.cluster import Cluster
from haop.core.engines.base import EventCallback, Promotion
from haop.core.engines.streaming.guard_actions import StreamingGuardOperations
from haop.core.project import load
from haop.guard import process
from haop.guard.loop import Guard
from haop.model.service import Service


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


class CrashingOperations(StreamingGuardOperations):
    """Dies at the failover step that is named on the command line."""

    def fail_over(self, note: EventCallback, **how: Any) -> Promotion:
        moment = sys.argv[2]
        if moment == "fencing":
            die()

        def noted(event: str, node: str) -> None:
            note(event, node)
            if event == moment:
                die()

        return super().fail_over(noted, **how)


def die_on_node_start(cluster: Cluster) -> None:
    """Die before or after starting a node, which this guard does only after it has readmitted the node."""
    start = cluster.runtime.start

    def started(service: Service) -> None:
        if sys.argv[2] == "started":
            start(service)
        die()

    vars(cluster.runtime)["start"] = started


if __name__ == "__main__":
    cluster = Cluster.of(load(Path(sys.argv[1])))
    type(cluster.engine).guard_operations = property(CrashingOperations)  # type: ignore[assignment,method-assign]
    if sys.argv[2] in {"readmitted", "started"}:
        die_on_node_start(cluster)
    with process.hold_lock(cluster.project) as lock:
        Guard(cluster, lock).run(threading.Event())
