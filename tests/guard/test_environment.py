"""The guard inherits the command's environment; `haop status` reports a guard with a wrong one or older code."""

import json
import os
import threading
from contextlib import contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer

import psutil
import pytest

import haop
from haop.clients.postgres.binaries import installation
from haop.core.operations import status
from haop.guard import process
from haop.guard.feature import FEATURE
from haop.system import package
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime):
    """A service has no environment of a shell."""
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, guard=True, service=False)
        with support.running(made) as cluster:
            yield cluster


class EmptyDocker(BaseHTTPRequestHandler):
    """A fake Docker daemon without containers and volumes."""

    def do_GET(self):
        path = self.path.partition("?")[0]
        if path.endswith("/version"):
            code, body = 200, {"ApiVersion": "1.44", "Version": "25.0.0"}
        elif path.endswith("/containers/json"):
            code, body = 200, []
        else:
            code, body = 404, {"message": "not found"}
        self.send_response(code)
        self.send_header("Content-Length", str(len(text := json.dumps(body).encode())))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


@contextmanager
def empty_docker(path):
    with ThreadingUnixStreamServer(str(path), EmptyDocker) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"unix://{path}"
        finally:
            server.shutdown()


def start_guard(cluster, **environment):
    process.stop(cluster.project)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environment.items():
            patch.setenv(name, value)
        FEATURE.after_up(cluster, Quiet())
    return process.running_guard(cluster.project)


def guard_findings(cluster):
    found = status.observe(cluster).findings
    return [finding for finding in found if finding.code.startswith("guard-") and finding.code != "guard-not-installed"]


def assert_reported_and_replaced(cluster, haop, reason):
    root, before = str(cluster.project.root), process.running_guard(cluster.project)
    (finding,) = wait_until(lambda: guard_findings(cluster), deadline=40, pause=0.3, waiting_for="a finding")
    assert (finding.code, finding.severity) == ("guard-no-runtime", "error")
    assert reason in finding.message
    assert [haop("-C", root, *command).code for command in (("status",), ("guard", "status"))] == [3, 3]
    assert "cannot fail over" in haop("-C", root, "guard", "status").out
    assert haop("-C", root, "up").code == 0
    assert process.running_guard(cluster.project).pid != before.pid


def test_guard_inherits_environment_of_up(shared, folder, monkeypatch):
    wanted = {
        "DOCKER_HOST": f"unix://{folder}/docker.sock",
        "DOCKER_CONTEXT": "rootless",
        "DOCKER_TLS_VERIFY": "1",
        "DOCKER_CERT_PATH": str(folder),
        "HOME": str(folder),
        "XDG_RUNTIME_DIR": str(folder),
        "SSH_AUTH_SOCK": f"{folder}/agent",
        "https_proxy": "http://127.0.0.1:9",
        "ALL_PROXY": "http://127.0.0.1:9",
        "HAOP_PG_BINDIR": str(installation(shared.project.spec.postgres).bindir),
        "HAOP_ANYTHING": "1",
    }
    monkeypatch.chdir(folder)
    guard = start_guard(shared, **wanted, DOCKER_CONFIG="docker", OTHER_TOKEN="secret")
    found = psutil.Process(guard.pid).environ()
    process.stop(shared.project)
    assert {name: found.get(name) for name in wanted} == wanted
    assert found["DOCKER_CONFIG"] == str(folder / "docker")
    assert "OTHER_TOKEN" not in found


def test_up_replaces_guard_with_different_bindir(shared, monkeypatch):
    before = start_guard(shared)
    monkeypatch.setenv("HAOP_PG_BINDIR", str(installation(shared.project.spec.postgres).bindir))
    FEATURE.after_up(shared, Quiet())
    after = process.running_guard(shared.project)
    assert after.pid != before.pid
    assert psutil.Process(after.pid).environ()["HAOP_PG_BINDIR"] == os.environ["HAOP_PG_BINDIR"]


@pytest.mark.runtimes("compose")
def test_guard_with_wrong_docker_host_is_an_error(shared, haop, folder):
    with empty_docker(folder / "docker.sock") as address:
        start_guard(shared, DOCKER_HOST=address)
        assert_reported_and_replaced(shared, haop, "the guard's Docker has no running node")


def test_status_reports_guard_of_early_release(shared, haop):
    root, lock = str(shared.project.root), shared.project.dot_haop / "guard" / "lock"
    start_guard(shared)
    assert guard_findings(shared) == []
    record = json.loads(lock.read_text())
    lock.write_text(json.dumps({key: record[key] for key in ("pid", "process", "since")} | {"runs_with": "0" * 64}))
    done = haop("-C", root, "status")
    assert done.code == 0
    assert "the guard runs older code than this command" in done.out
    assert "haop up" in done.out
    assert haop("-C", root, "up").code == 0
    assert guard_findings(shared) == []


@pytest.mark.quick
@pytest.mark.parametrize(
    ("version", "changes", "older"),
    [
        ("", {}, True),
        ("0.0.9", {}, True),
        ("10.0.0", {"code": "other"}, False),
        (haop.__version__, {}, False),
        (haop.__version__, {"code": "other"}, True),
        (haop.__version__, {"code": "other", "is_service": True}, False),
        (haop.__version__, {"copy": Path("/deleted")}, True),
    ],
)
def test_outdated_guard_code_is_detected(version, changes, older):
    guard = process.GuardProcess(pid=1, process=None, since="", runs_with="", version=version, code=package.digest())
    assert process.runs_older_code(replace(guard, **changes)) is older
