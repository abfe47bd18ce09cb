"""Keeps restic's lock files out of a store that refuses deletions.

`restic backup` always takes a lock. If it cannot delete its lock files, it gives up after 23 minutes, and each later
run reads all that are left. Locks only guard against a prune, which such a store does not allow.
"""

import socket
import threading
from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from haop.file_backup.protocol import WORK
from haop.system import programs
from haop.system.waiting import wait_until

_LOOPBACK, _RCLONE_PORT = "127.0.0.1", 8080  # of the container's own network


class _Handler(BaseHTTPRequestHandler):
    """Answers the requests for locks in restic's REST protocol, and redirects all others to rclone."""

    def _answer(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_lock = self.path.startswith("/locks/")
        body = b"[]" if is_lock and self.command == "GET" else b""
        self.send_response_only(HTTPStatus.OK if is_lock else HTTPStatus.TEMPORARY_REDIRECT)
        self.send_header("Location", f"http://{_LOOPBACK}:{_RCLONE_PORT}{self.path}")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_DELETE = _answer  # noqa: N815 - the names of http.server


def serve(remote: str, environment: Mapping[str, str]) -> str:
    """Serve rclone's remote until the container ends, and return the URL for restic."""
    argv = ("rclone", "serve", "restic", f"--addr={_LOOPBACK}:{_RCLONE_PORT}", remote)
    programs.spawn(argv, log=Path(WORK, "rclone.log"), environment=environment)
    wait_until(_is_listening, deadline=60, waiting_for="rclone to reach the store")
    server = ThreadingHTTPServer((_LOOPBACK, 0), _Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{_LOOPBACK}:{server.server_port}/"


def _is_listening() -> bool:
    with suppress(OSError), socket.create_connection((_LOOPBACK, _RCLONE_PORT), 1):
        return True
    return False
