"""Serves a store to restic through rclone, until the container ends."""

import socket
import threading
from collections.abc import Mapping
from contextlib import closing, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from haop.backup.files.protocol import WORK
from haop.errors import CommandFailed, HaopError
from haop.system import programs
from haop.system.waiting import wait_until

_LOOPBACK, _RCLONE_PORT = "127.0.0.1", 8080  # of the container's own network


class _LockFilter(BaseHTTPRequestHandler):
    """Answers the requests for locks in restic's REST protocol, and redirects all others to rclone."""

    def _answer(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_lock = "/locks/" in self.path
        body = b"[]" if is_lock and self.command == "GET" else b""
        self.send_response_only(HTTPStatus.OK if is_lock else HTTPStatus.TEMPORARY_REDIRECT)
        self.send_header("Location", f"http://{_LOOPBACK}:{_RCLONE_PORT}{self.path}")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_DELETE = _answer  # noqa: N815 - the names of http.server


def serve_earlier_versions(remote: str, environment: Mapping[str, str]) -> str:
    """Serve a remote that has `version_at`, and return the URL for restic; "" if the store has no versions.

    An old rclone applies that time only to listings. Its server remembers the objects that it has listed.
    """
    try:
        programs.run(("rclone", "lsf", remote), environment=environment)
    except CommandFailed as error:
        if "NotImplemented" not in error.reason:  # such a store may forbid overwrites instead
            raise
        return ""
    from haop.clients.web import WebClient  # noqa: PLC0415 - most jobs need no client, which loads slowly

    _start_rclone(remote, environment)
    url = f"http://{_LOOPBACK}:{_RCLONE_PORT}/"
    with closing(WebClient(None, {"Accept": "application/vnd.x.restic.rest.v2"})) as client:
        if client.request("GET", url).status != HTTPStatus.OK:
            raise HaopError("the store's versions cannot be listed")
    return url


def serve_without_locks(remote: str, environment: Mapping[str, str]) -> str:
    """Serve a remote that refuses deletions, and return the URL for restic.

    `restic backup` always takes a lock. If it cannot delete its lock files, it gives up after 23 minutes, and each
    later run reads all that are left. Locks only guard against a prune, which such a store does not allow.
    """
    # Only for the parts of an upload does rclone compute the checksum that a locked bucket demands.
    options = {"RCLONE_S3_UPLOAD_CUTOFF": "0", "RCLONE_S3_UPLOAD_CONCURRENCY": "1"}
    # An old rclone would read an object that it has uploaded by its version, which Cloudflare R2 refuses.
    _start_rclone(remote, {**environment, **options}, "--cache-objects=false")
    server = ThreadingHTTPServer((_LOOPBACK, 0), _LockFilter)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{_LOOPBACK}:{server.server_port}/"


def _start_rclone(remote: str, environment: Mapping[str, str], *options: str) -> None:
    argv = ("rclone", "serve", "restic", f"--addr={_LOOPBACK}:{_RCLONE_PORT}", *options, remote)
    programs.spawn(argv, log=Path(WORK, "rclone.log"), environment=environment)
    wait_until(_is_listening, deadline=60, waiting_for="rclone to reach the store")


def _is_listening() -> bool:
    with suppress(OSError), socket.create_connection((_LOOPBACK, _RCLONE_PORT), 1):
        return True
    return False
