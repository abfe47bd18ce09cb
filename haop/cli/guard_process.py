"""The guard as its own process, in the background or under systemd: `python -P -m haop.cli.guard_process DIR`.

It imports neither typer nor the other commands, which would take memory for as long as the guard runs.
"""

import gc
import logging
import signal
import sys
import threading
from pathlib import Path

from haop import project
from haop.cli import terminal
from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.guard import process
from haop.guard.loop import Guard
from haop.system import priority, privileges


def watch(cluster: Cluster) -> None:
    """Run the guard until a signal stops it; an action in progress is completed first.

    Raises:
        Refused: a guard for this cluster is already running, or its engine promotes by itself.
    """
    if cluster.engine.guard_operations is None:
        raise Refused("no guard runs here: Patroni fails over by itself", hint="haop status")
    logging.basicConfig(format="%(asctime)s.%(msecs)03d %(message)s", datefmt="%Y-%m-%d %H:%M:%S")
    logging.getLogger("haop.guard").setLevel(logging.INFO)
    stop = threading.Event()
    with priority.raised() as (granted, lateness), process.hold_lock(cluster.project, granted) as lock:
        gc.freeze()  # so that a garbage collection during a failover does not scan all modules
        signals = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
        handlers = [signal.signal(number, lambda *_: stop.set()) for number in signals]
        try:
            Guard(cluster, lock, lateness.seconds).run(stop)
        finally:
            for number, handler in zip(signals, handlers, strict=True):
                signal.signal(number, handler)


def main(folder: Path) -> None:
    terminal.clear_libpq_environment()
    try:
        privileges.become_owner(folder, (folder / project.CONFIG).resolve())
        watch(Cluster.of(project.load(folder)))
    except (HaopError, OSError) as error:
        if (code := terminal.report_error(error)) is None:
            raise
        sys.exit(code)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
