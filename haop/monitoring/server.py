"""Serves the metrics to Prometheus, and the observations to the monitoring container; on this machine only."""

import socket
import socketserver
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from haop.errors import HaopError
from haop.system import files

OBSERVATION = "/observation"
MUTE = f"{OBSERVATION}?mute"  # the same, for a notifier that cannot send an alert
_SHUTDOWN_POLL_SECONDS = 3600.0  # the servers end with their process


def serve_port(port: int, page: Callable[[str], bytes]) -> None:
    """Serve only the metrics: every user of the machine can connect.

    Raises:
        OSError: the port is in use.
    """
    with _Server(("127.0.0.1", port), _handler(lambda _: page("/metrics"))) as server:
        server.serve_forever(_SHUTDOWN_POLL_SECONDS)


def serve_socket(path: Path, page: Callable[[str], bytes]) -> None:
    """Serve both pages on a Unix socket."""
    with files.open_folder(path.parent) as folder:
        short = Path(f"/proc/self/fd/{folder}/{path.name}")  # the path of a socket has at most 107 bytes
        short.unlink(missing_ok=True)
        with _SocketServer(str(short), _handler(page)) as server:  # type: ignore[arg-type] # this family has paths
            short.chmod(0o666)
            server.serve_forever(_SHUTDOWN_POLL_SECONDS)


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
