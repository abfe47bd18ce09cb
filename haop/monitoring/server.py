"""The HTTP server for Prometheus scrapes, on loopback or a Unix socket."""

import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

from prometheus_client import CollectorRegistry, generate_latest, make_wsgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from haop.cluster import Cluster
from haop.monitoring import metrics
from haop.monitoring.config import SOCKET, Monitoring
from haop.monitoring.snapshot import Sampler
from haop.system import files

_HOST = "127.0.0.1"


class _Metrics(Collector):
    def __init__(self, sampler: Sampler) -> None:
        self._sampler = sampler
        self._lock = threading.Lock()

    def collect(self) -> Iterator[Metric]:
        with self._lock:
            snapshot = self._sampler.snapshot()
        for metric in metrics.METRICS:
            kind = CounterMetricFamily if metric.is_counter else GaugeMetricFamily
            family = kind(metric.name, metric.help, labels=metric.labels)
            for labels, value in metrics.samples(metric, snapshot):
                family.add_metric(labels, value)
            yield family

    def describe(self) -> list[Metric]:
        """Empty, so that no server is queried before the first scrape."""
        return []


def text(cluster: Cluster) -> str:
    """The current metrics in Prometheus' text format."""
    registry, sampler = CollectorRegistry(auto_describe=False), Sampler(cluster)
    try:
        sampler.refresh_slow_metrics()
        registry.register(_Metrics(sampler))
        return generate_latest(registry).decode()
    finally:
        sampler.close()


def serve(cluster: Cluster) -> None:
    """Serve at http://127.0.0.1:PORT/metrics and on the socket for `[monitoring]`, each if `haop.toml` enables it.

    Raises:
        OSError: the port is in use.
    """
    registry, spec = CollectorRegistry(auto_describe=False), cluster.project.spec
    registry.register(_Metrics(Sampler(cluster)))
    with ExitStack() as opened:
        servers = list[_Server]()
        if spec.guard.metrics:
            servers.append(_Server((_HOST, spec.guard.metrics), _QuietHandler))
        if Monitoring.name in spec.sidecars:
            path = cluster.project.state / SOCKET
            folder = opened.enter_context(files.opened(path.parent))
            servers.append(_SocketServer(f"/proc/self/fd/{folder}/{path.name}"))
        threads = [threading.Thread(target=server.serve_forever, daemon=True) for server in servers]
        for server, thread in zip(servers, threads, strict=True):
            server.set_app(make_wsgi_app(registry))
            thread.start()
        for thread in threads:
            thread.join()


class _QuietHandler(WSGIRequestHandler):
    timeout = 5  # for a client that sends no request

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the name of the base class
        """Log nothing: there is a request every few seconds."""


class _Server(socketserver.ThreadingMixIn, WSGIServer):
    daemon_threads = True


class _SocketServer(_Server):
    """Listens on a Unix socket: a firewall may block containers from this machine's ports."""

    address_family = socket.AF_UNIX

    def __init__(self, path: str) -> None:
        Path(path).unlink(missing_ok=True)
        super().__init__(path, _QuietHandler)  # type: ignore[arg-type] # this family has a path as its address
        Path(path).chmod(0o666)

    def server_bind(self) -> None:
        """Bind without the host name and port that a TCP server has."""
        socketserver.TCPServer.server_bind(self)
        self.server_name, self.server_port = "guard", 0
        self.setup_environ()

    def get_request(self) -> tuple[socket.socket, tuple[str, int]]:
        """Clients of a Unix socket have no address."""
        return self.socket.accept()[0], ("", 0)
