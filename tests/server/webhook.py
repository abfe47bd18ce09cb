"""The receiver of alerts, a service of the server: it appends their titles to /outside/alerts."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

URL = "json://127.0.0.1/"


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with Path("/outside/alerts").open("a") as alerts:
            print(message["title"], file=alerts)
        self.send_response(200)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", 80), _Handler).serve_forever()
