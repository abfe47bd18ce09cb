"""The guard's child process for metrics and notifications: `python -P -m haop.cli.monitoring_process DIR`.

It exits when its standard input is closed.
"""

import logging
import sys
import threading
from datetime import datetime
from functools import partial
from pathlib import Path

from haop import project
from haop.cluster import Cluster
from haop.guard import process
from haop.model.config.sections import HEARTBEAT
from haop.monitoring import delivery, server
from haop.monitoring.config import SOCKET, STATE_FILE, service_name
from haop.monitoring.notifier import Notifier, start_supervised
from haop.monitoring.snapshot import Sampler
from haop.system.clock import SYSTEM_CLOCK


def main(folder: Path) -> None:
    logging.basicConfig(format="%(message)s")
    cluster = Cluster.of(project.load(folder))
    spec, pages = cluster.project.spec, server.Pages(Sampler(cluster))
    start_supervised(partial(delivery.send_heartbeats, cluster.secrets.values.get(HEARTBEAT)))
    if spec.guard.metrics:
        start_supervised(partial(server.serve_port, spec.guard.metrics, pages.page))
    if service_name(spec):
        start_supervised(partial(server.serve_socket, cluster.project.state / SOCKET, pages.page))
    if spec.notify:
        start_supervised(partial(_notify, cluster, pages))
    sys.stdin.buffer.read()


def _notify(cluster: Cluster, pages: server.Pages) -> None:
    recipients = delivery.recipients(delivery.addresses(cluster.secrets.values))
    guard = process.running_guard(cluster.project)  # it may have acted while this process started
    since = datetime.fromisoformat(guard.since) if guard else SYSTEM_CLOCK.now()
    file = cluster.project.state / "guard" / STATE_FILE
    Notifier(cluster.project.spec.name, recipients, file, since).run(pages.observation, threading.Event())


if __name__ == "__main__":
    main(Path(sys.argv[1]))
