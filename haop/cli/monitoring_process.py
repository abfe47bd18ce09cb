"""The guard's child process for metrics and notifications: `python -P -m haop.cli.monitoring_process DIR`.

It exits when its standard input is closed.
"""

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
_RETRY_SECONDS = 30.0


def main(folder: Path) -> None:
    logging.basicConfig(format="%(message)s")
    cluster = Cluster.of(project.load(folder))
    for worker in (server.serve, notifications.notify, notifications.send_heartbeats):
        threading.Thread(target=_run_forever, args=(worker, cluster), daemon=True).start()
    sys.stdin.buffer.read()


def _run_forever(worker: Callable[[Cluster], None], cluster: Cluster) -> None:
    """Restart this worker after an error; the other workers keep running."""
    while True:
        try:
            worker(cluster)
        except (HaopError, OSError) as error:
            _LOG.error("%s", error)
        except Exception:  # noqa: BLE001 - the worker is restarted after any error
            _LOG.exception("an internal error")
        else:
            return
        time.sleep(scaled(_RETRY_SECONDS))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
