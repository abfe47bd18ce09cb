"""Health check of the application itself: `/api/health/live` does not connect to the databases.

It runs every five seconds, and importing urllib would take five times as long as all the rest. Docker has the timeout.
"""

import os
import socket

with socket.socket() as connection:
    connection.connect(("127.0.0.1", int(os.environ.get("PORT", "8000"))))
    connection.sendall(b"GET /api/health/live HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")
    with connection.makefile("rb") as answer:
        assert answer.read().split()[1] == b"200"
