"""The health check of the demo application's image."""

import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from haop.system.files import shipped

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(("status", "seconds", "code"), [(200, 2.2, 0), (503, 0, 1)])
def test_a_slow_answer_is_healthy_and_an_error_is_not(status, seconds, code):
    class Application(BaseHTTPRequestHandler):
        def do_GET(self):
            time.sleep(seconds)
            self.send_response(status if self.path == "/api/health/live" else 404)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Application) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        argv = (sys.executable, "-IS", shipped("compose") / "web/alive.py")
        check = subprocess.run(argv, env={"PORT": str(server.server_port)}, timeout=60, check=False)
    assert check.returncode == code
