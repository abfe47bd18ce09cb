"""The endpoint of a host: HAProxy with haop's configuration, in front of stand-ins for Patroni and PostgreSQL."""

import socket
import ssl
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from haop.model.config.endpoint import ProxySpec
from haop.project import certificates, rendering
from tests import support


class Patroni(BaseHTTPRequestHandler):
    def do_OPTIONS(self):
        self.send_response(200 if self.server.is_primary else 503)
        self.end_headers()

    def log_message(self, *_):
        pass


@contextmanager
def patroni(pem, *, is_primary):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    with ThreadingHTTPServer(("127.0.0.1", 0), Patroni) as server:
        server.socket, server.is_primary = context.wrap_socket(server.socket, server_side=True), is_primary
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server
        finally:
            server.shutdown()


def test_connection_that_the_old_primary_refused_goes_to_the_new_one(folder):
    """HAProxy does not end a session that waits for its next attempt when its server is marked down."""
    program, port = support.haproxy(), support.free_ports(2)
    certificates.authority(folder, "shop")
    (pem := folder / "proxy.pem").write_text("".join(certificates.issue(folder, "proxy", "127.0.0.1")))
    with ExitStack() as stack:
        old, new = (stack.enter_context(patroni(pem, is_primary=each)) for each in (True, False))
        postgres = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        servers = [
            {"name": "db1", "address": "127.0.0.1", "port": port + 1, "rest": old.server_port},
            {"name": "db2", "address": "127.0.0.1", "port": postgres.getsockname()[1], "rest": new.server_port},
        ]
        endpoint = ProxySpec(port=port, replica_port=0)
        values = {"endpoint": endpoint, "servers": servers, "files": str(folder), "wait_seconds": 30}
        for name, text in rendering.haproxy(values).items():
            (folder / name).write_text(text)
        argv = (program, "-db", "-f", folder / "haproxy.cfg")
        haproxy = stack.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE, text=True))
        stack.callback(haproxy.kill)
        assert any("primary/db2 is DOWN" in line for line in haproxy.stdout)
        client = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        client.sendall(b"startup")
        old.is_primary, new.is_primary = False, True
        postgres.settimeout(10)
        assert stack.enter_context(postgres.accept()[0]).recv(7) == b"startup"
