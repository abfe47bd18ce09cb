"""A webhook that records notifications and heartbeats."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Receiver:
    """A webhook; while `broken`, it refuses every message."""

    def __init__(self, address: str = "127.0.0.1") -> None:
        self.messages: list[dict[str, str]] = []
        self.requests: list[tuple[str, str | None]] = []  # the path and the login of each POST
        self.broken = False
        self.refused = 0
        self.beats = 0
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                outer.beats += 1
                self.send_response(200)
                self.end_headers()

            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                outer.requests.append((self.path, self.headers["Authorization"]))
                if self.path == "/moved":
                    self.send_response(302)
                    self.send_header("Location", "/")
                    self.end_headers()
                    return
                if outer.broken:
                    outer.refused += 1
                else:
                    outer.messages.append({**body, "received": time.time()})
                self.send_response(500 if outer.broken else 200)
                if self.path.startswith("/malformed"):
                    self.send_header("no header", "")
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Log nothing: pytest would print it."""

        self._server = ThreadingHTTPServer((address, 0), Handler)
        self.url = f"json://{address}:{self._server.server_port}/"

    @contextmanager
    def running(self) -> Iterator[Receiver]:
        thread = threading.Thread(target=self._server.serve_forever)
        thread.start()
        try:
            yield self
        finally:
            self._server.shutdown()
            self._server.server_close()
            thread.join()

    def titles(self) -> list[str]:
        return [message["title"] for message in self.messages]
