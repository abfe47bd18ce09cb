"""Metrics and messages, beside the guard: `python -P -m haop.cli.monitoring_process DIR`. It ends with its input."""

import logging
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from haop import project
from haop.cluster import Cluster
from haop.errors import HaopError
from haop.monitoring import notifications, server
from haop.system.clock import scaled

_LOG = logging.getLogger(__name__)
_AGAIN_SECONDS = 30.0


def main(folder: Path) -> None:
    """The entry point of the process."""
    logging.basicConfig(format="%(message)s")
    cluster = Cluster.of(project.load(folder))
    for work in (server.serve, notifications.notify, notifications.beat):
        threading.Thread(target=_must, args=(work, cluster), daemon=True).start()
    sys.stdin.buffer.read()


def _must(work: Callable[[Cluster], None], cluster: Cluster) -> None:
    """After an error of one the others go on, and it begins again."""
    while True:
        try:
            work(cluster)
        except (HaopError, OSError) as error:
            _LOG.error("%s", error)
        except Exception:  # noqa: BLE001 - whatever it was
            _LOG.exception("an internal error")
        else:
            return
        time.sleep(scaled(_AGAIN_SECONDS))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
