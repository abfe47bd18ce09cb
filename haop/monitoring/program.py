"""The one entry of the notifier. The guard's monitoring process and the container each pass their `Source`."""

import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from haop.monitoring import delivery, server
from haop.monitoring.notifier import Notifier, start_supervised
from haop.monitoring.observation import Observation


class View(Protocol):
    """The state of the cluster, for the notifier and for Prometheus."""

    def observation(self) -> Observation: ...

    def page(self, path: str) -> bytes: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """How a process sees the cluster, and which parts of the monitoring it runs."""

    view: View
    metrics_port: int | None  # on the loopback interface
    heartbeat: str | None  # a URL
    can_alert: Callable[[], bool]  # the heartbeat stops while this is false
    notifier: Callable[[], Notifier] | None  # returns once it may begin; None: this process sends no messages
    servers: Sequence[Callable[[], object]] = ()  # further ones
    await_end: Callable[[], object] | None = None  # None: the process ends with its notifier, and Docker restarts it


def main(source: Source) -> None:
    """Send the heartbeat, serve the metrics, and notify. A thread that fails is started again."""
    start_supervised(partial(delivery.send_heartbeats, source.heartbeat, source.can_alert))
    if source.metrics_port:
        start_supervised(partial(server.serve_port, source.metrics_port, source.view.page))
    for serve in source.servers:
        start_supervised(serve)
    if source.await_end:
        start_supervised(partial(_notify, source))
        source.await_end()
    else:
        _notify(source)


def _notify(source: Source) -> None:
    if source.notifier:
        source.notifier().run(source.view.observation, threading.Event())
