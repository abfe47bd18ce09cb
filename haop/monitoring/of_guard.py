"""The monitoring that a guard provides: in its child process, or for a protected container in a thread."""

import time
from collections.abc import Callable
from datetime import datetime
from functools import partial

from haop.core.cluster import Cluster
from haop.guard import process
from haop.model.config.sections import HEARTBEAT
from haop.monitoring import delivery, delivery_process, program, server
from haop.monitoring.config import service_name
from haop.monitoring.notifier import Notifier
from haop.monitoring.pages import Pages
from haop.monitoring.records import METRICS_SOCKET, NOTIFIER_STATE
from haop.monitoring.snapshot import Sampler
from haop.system.clock import SYSTEM_CLOCK

_NOTIFIER_SECONDS = 20.0  # the container asks every few seconds


def run(cluster: Cluster, await_end: Callable[[], object], sampler: Sampler | None = None) -> None:
    """Serve the metrics, notify and send the heartbeat, until `await_end` returns."""
    spec, pages = cluster.project.spec, Pages(sampler or Sampler(cluster))
    notifiers: list[Notifier] = []

    def can_alert() -> bool:
        if service_name(spec):
            return time.monotonic() - pages.notifier_seen_at < _NOTIFIER_SECONDS
        return not spec.notify or any(notifier.can_alert() for notifier in notifiers)

    def new_notifier() -> Notifier:
        notifiers[:] = [_notifier(cluster)]
        return notifiers[0]

    has_container = bool(service_name(spec))
    source = program.Source(
        view=pages,
        metrics_port=spec.guard.metrics,
        # A second machine's heartbeat would hide production's silence.
        heartbeat=None if spec.follows or spec.rehearsal else cluster.secrets.values.get(HEARTBEAT),
        can_alert=can_alert,
        notifier=new_notifier if spec.notify and not has_container else None,
        servers=[partial(server.serve_socket, METRICS_SOCKET.path(cluster.project), pages.page)]
        if has_container
        else [],
        await_end=await_end,
    )
    program.main(source)


def _notifier(cluster: Cluster) -> Notifier:
    fails_over = cluster.deployment.manages_nodes  # then a second counts more than memory
    recipients = (delivery if fails_over else delivery_process).recipients(delivery.addresses(cluster.secrets.values))
    guard = process.running_guard(cluster.project)  # it may have acted while this process started
    since = datetime.fromisoformat(guard.since) if guard else SYSTEM_CLOCK.now()
    file = NOTIFIER_STATE.path(cluster.project)
    return Notifier(cluster.project.spec.name, recipients, file, since, fails_over=fails_over)
