"""Serves the metrics to Prometheus, and the observations to the monitoring container; on this machine only."""

import math
import socket
import socketserver
import time
from collections.abc import Callable, Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.monitoring import metrics
from haop.monitoring.observation import Observation
from haop.monitoring.snapshot import Sampler
from haop.system import files

OBSERVATION = "/observation"
MUTE = f"{OBSERVATION}?mute"  # the same, for a notifier that cannot send an alert


class Pages:
    """The two views of a sampler's snapshots."""

    def __init__(self, sampler: Sampler) -> None:
        self._sampler = sampler
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(self)
        self.notifier_seen_at = -math.inf  # when a notifier that can send alerts has last asked

    def observation(self) -> Observation:
        return self._sampler.snapshot().observation

    def page(self, path: str) -> bytes:
        """The observation as JSON; at any other path the metrics, in Prometheus' text format."""
        if path not in {OBSERVATION, MUTE}:
            return generate_latest(self._registry)
        if path == OBSERVATION:
            self.notifier_seen_at = time.monotonic()
        return self.observation().to_json().encode()

    def collect(self) -> Iterator[Metric]:
        """Called by the registry."""
        seen = self._sampler.snapshot()
        for metric in metrics.METRICS:
            kind = CounterMetricFamily if metric.is_counter else GaugeMetricFamily
            family = kind(metric.name, metric.help, labels=metric.labels)
            for labels, value in metrics.samples(metric, seen):
                family.add_metric(labels, value)
            yield family


def text(cluster: Cluster) -> str:
    """The metrics of this moment."""
    sampler = Sampler(cluster)
    try:
        sampler.refresh_slow_metrics()
        return Pages(sampler).page("/metrics").decode()
    finally:
        sampler.close()


def serve_port(port: int, page: Callable[[str], bytes]) -> None:
    """Serve only the metrics: every user of the machine can connect.

    Raises:
        OSError: the port is in use.
    """
    with _Server(("127.0.0.1", port), _handler(lambda _: page("/metrics"))) as server:
        server.serve_forever()


def serve_socket(path: Path, page: Callable[[str], bytes]) -> None:
    """Serve both pages on a Unix socket."""
    with files.opened(path.parent) as folder:
        short = Path(f"/proc/self/fd/{folder}/{path.name}")  # the path of a socket has at most 107 bytes
        short.unlink(missing_ok=True)
        with _SocketServer(str(short), _handler(page)) as server:  # type: ignore[arg-type] # this family has paths
            short.chmod(0o666)
            server.serve_forever()


def _handler(page: Callable[[str], bytes]) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        timeout = 5  # for a client that sends no request

        def do_GET(self) -> None:
            try:
                status, body = HTTPStatus.OK, page(self.path)
            except (HaopError, OSError) as error:
                status, body = HTTPStatus.SERVICE_UNAVAILABLE, str(error).encode()
            self.send_response(status)
            self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Log nothing: there is a request every few seconds."""

    return Handler


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    allow_reuse_address = True


class _SocketServer(_Server):
    address_family = socket.AF_UNIX
