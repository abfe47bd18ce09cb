"""The transport to etcd and Patroni, against a server with the cluster's certificates."""

import json
import ssl
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from haop.agent import etcd
from haop.agent.transport import RequestFailed, Transport, tls_context
from haop.clients.etcd import https
from haop.core.project import certificates
from haop.errors import ConnectionFailed
from haop.model.service import Endpoint


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.close_connection = self.path != "/"
        if self.path == "/silent":
            self.rfile.read()
            return
        body = json.dumps({"port": self.client_address[1]}).encode()
        self.send_response(503 if self.path == "/refuse" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    def shutdown_request(self, request):
        super().shutdown_request(request)
        self.has_closed.set()


@pytest.fixture
def server(tmp_path):
    certificates.authority(tmp_path, "shop")
    certificates.issue_client(tmp_path, "haop")
    certificates.issue_client(tmp_path, "node")
    for suffix, text in zip(("crt", "key"), certificates.issue(tmp_path, "db1"), strict=True):
        (tmp_path / f"db1.{suffix}").write_text(text)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tmp_path / "ca.crt")
    context.load_cert_chain(tmp_path / "db1.crt", tmp_path / "db1.key")
    context.verify_mode = ssl.CERT_REQUIRED
    with Server(("127.0.0.1", 0), Handler) as made:
        made.socket, made.has_closed = context.wrap_socket(made.socket, server_side=True), threading.Event()
        threading.Thread(target=made.serve_forever, args=(0.01,), daemon=True).start()
        yield made
        made.shutdown()


def test_a_connection_is_used_again_until_the_server_closes_it(server, tmp_path):
    transport = Transport(partial(tls_context, tmp_path, "haop"), keep_alive=True)
    post = partial(transport.request, server.server_address, "POST", document={}, seconds=10)
    first = post("/")
    assert post("/close") == first
    assert server.has_closed.wait(10)
    assert post("/") != first
    with pytest.raises(RequestFailed, match="timed out"):
        post("/silent", seconds=0.05)


def test_a_server_of_another_ca_is_refused(server, tmp_path):
    (other := tmp_path / "other").mkdir()
    certificates.authority(other, "shop")
    certificates.issue_client(other, "haop")
    request = partial(https.request, Endpoint(*server.server_address), path="/", method="POST", document={})
    assert request(tmp_path).accepted
    with pytest.raises(ConnectionFailed, match="CERTIFICATE_VERIFY_FAILED"):
        request(other)


def test_the_agent_takes_a_refusal_for_a_failure(server, tmp_path, monkeypatch):
    monkeypatch.setattr(etcd, "FILES", tmp_path)
    monkeypatch.setattr(etcd, "Transport", lambda context, **_: Transport(context))  # leaves no socket open
    url = f"https://127.0.0.1:{server.server_port}"
    assert "port" in etcd.Session().send(url, "/", {}, 10)
    with pytest.raises(RequestFailed, match="status 503"):
        etcd.Session().send(url, "/refuse", {}, 10)
