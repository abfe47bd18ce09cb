"""Answers Prometheus, on this machine only."""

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
from haop.monitoring.snapshot import Watcher
from haop.system import files

_HOST = "127.0.0.1"


class _Metrics(Collector):
    def __init__(self, watcher: Watcher) -> None:
        self._watcher = watcher
        self._one_at_a_time = threading.Lock()

    def collect(self) -> Iterator[Metric]:
        """Look at the cluster, and describe it."""
        with self._one_at_a_time:
            seen = self._watcher.look()
        for metric in metrics.METRICS:
            kind = CounterMetricFamily if metric.counts else GaugeMetricFamily
            family = kind(metric.name, metric.help, labels=metric.labels)
            for labels, value in metrics.samples(metric, seen):
                family.add_metric(labels, value)
            yield family

    def describe(self) -> list[Metric]:
        """Nothing: no server is asked before the first scrape."""
        return []


def text(cluster: Cluster) -> str:
    """The metrics of this moment, in Prometheus' text format."""
    registry, watcher = CollectorRegistry(auto_describe=False), Watcher(cluster)
    try:
        watcher.look_closer()
        registry.register(_Metrics(watcher))
        return generate_latest(registry).decode()
    finally:
        watcher.close()


def serve(cluster: Cluster) -> None:
    """Answer where `haop.toml` says: at http://127.0.0.1:PORT/metrics, to its own Prometheus, or nowhere.

    Raises:
        OSError: the port is in use.
    """
    registry, spec = CollectorRegistry(auto_describe=False), cluster.project.spec
    registry.register(_Metrics(Watcher(cluster)))
    with ExitStack() as opened:
        servers = list[_Server]()
        if spec.guard.metrics:
            servers.append(_Server((_HOST, spec.guard.metrics), _Quiet))
        if Monitoring.name in spec.sidecars:
            place = cluster.project.state / SOCKET
            folder = opened.enter_context(files.opened(place.parent))
            servers.append(_SocketServer(f"/proc/self/fd/{folder}/{place.name}"))
        threads = [threading.Thread(target=server.serve_forever, daemon=True) for server in servers]
        for server, thread in zip(servers, threads, strict=True):
            server.set_app(make_wsgi_app(registry))
            thread.start()
        for thread in threads:
            thread.join()


class _Quiet(WSGIRequestHandler):
    timeout = 5  # for a client that says nothing

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the name of the base class
        """Nothing: there is a request every few seconds."""


class _Server(socketserver.ThreadingMixIn, WSGIServer):
    daemon_threads = True


class _SocketServer(_Server):
    """Listens on a socket in the file system: a firewall may keep containers from the ports of this machine."""

    address_family = socket.AF_UNIX

    def __init__(self, path: str) -> None:
        Path(path).unlink(missing_ok=True)
        super().__init__(path, _Quiet)  # type: ignore[arg-type] # this family has a path as its address
        Path(path).chmod(0o666)

    def server_bind(self) -> None:
        """Without the name and the port that a server in a network has."""
        socketserver.TCPServer.server_bind(self)
        self.server_name, self.server_port = "guard", 0
        self.setup_environ()

    def get_request(self) -> tuple[socket.socket, tuple[str, int]]:
        """Its clients have no address either."""
        return self.socket.accept()[0], ("", 0)
