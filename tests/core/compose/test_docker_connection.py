"""haop finds the Docker daemon as the `docker` CLI does, and refuses a daemon that it cannot use."""

import json
import os
import select
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

import pytest

from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.engine import run_inside
from haop.clients.docker.files import ContainerFiles
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.config.sections import image_layout
from tests import support
from tests.conftest import Haop, require_compose


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime="compose")) as cluster,
    ):
        yield cluster


@pytest.fixture
def config(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty Docker configuration for this test; the CLI plugins are still found."""
    folder = folder / "docker"
    folder.mkdir()
    (folder / "config.json").write_text("{}")
    monkeypatch.setenv("DOCKER_CONFIG", str(folder))
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)
    return folder


def test_write_through_docker_follows_no_symlink_in_a_volume(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Docker would follow a link as the container's root. With access to the volume's folder, haop bypasses Docker."""
    monkeypatch.setattr(ContainerFiles, "host_volume", lambda *_: None)
    containers, volume = (
        support.containers(shop).stack.containers,
        PurePosixPath(image_layout(shop.project.spec.postgres).mount),
    )
    containers.execute("db2", "ln", "-s", "/etc", str(volume / "planted"))
    aim, room = volume / "planted" / "forged", volume / "planted" / "room"
    try:
        for act in (shop.runtime.resume, shop.runtime.pause):
            act("db2")
            containers.files.write("db2", volume / "plain", "text", volume / "room")
            assert containers.files.read("db2", volume / "plain") == b"text"
            for attack in (
                lambda: containers.files.write("db2", aim, "x", room),
                lambda: containers.files.ensure("db2", aim, "x"),
            ):
                with pytest.raises(HaopError, match=r"Permission denied|is a symbolic link"):
                    attack()
    finally:
        shop.runtime.resume("db2")
        assert containers.files.read("db2", PurePosixPath("/etc/forged")) is None
        containers.execute("db2", "rm", "-f", str(volume / "planted"), str(volume / "plain"))


def engine_address() -> str:
    return os.environ.get("DOCKER_HOST") or "unix:///var/run/docker.sock"


def make_context(name: str, address: str) -> None:
    subprocess.run(
        ("docker", "context", "create", name, "--docker", f"host={address}"), check=True, capture_output=True
    )


def test_docker_context_is_used(shop: Cluster, haop: Haop, config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_context("near", engine_address())
    make_context("gone", "unix:///nonexistent.sock")
    monkeypatch.setenv("DOCKER_CONTEXT", "near")
    assert haop("-C", str(shop.project.root), "status").code == 0
    monkeypatch.setenv("DOCKER_CONTEXT", "gone")

    def status() -> str:
        """The servers answer, so status shows them, with a finding about Docker."""
        done = haop("-C", str(shop.project.root), "status")
        assert done.code == 3
        return " ".join(done.out.split())

    assert "Docker does not answer at unix:///nonexistent.sock" in status()
    monkeypatch.setenv("DOCKER_CONTEXT", "unknown")
    assert "there is no Docker context 'unknown'" in status()
    monkeypatch.delenv("DOCKER_CONTEXT")
    (config / "config.json").write_text(json.dumps({"currentContext": "gone"}))
    assert "unix:///nonexistent.sock" in status()


def test_docker_host_overrides_the_context(
    shop: Cluster, haop: Haop, config: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_context("gone", "unix:///nonexistent.sock")
    (config / "config.json").write_text(json.dumps({"currentContext": "gone"}))
    monkeypatch.setenv("DOCKER_HOST", engine_address())
    assert haop("-C", str(shop.project.root), "status").code == 0


@pytest.mark.parametrize("address", ["ssh://db.example", "tcp://192.0.2.1:2375"])
def test_remote_docker_is_refused(haop: Haop, folder: Path, monkeypatch: pytest.MonkeyPatch, address: str) -> None:
    assert haop("init", "far", "--runtime", "compose").code == 0
    monkeypatch.setenv("DOCKER_HOST", address)
    refused = haop("-C", "far", "up")
    assert refused.code == 2
    assert f"Docker at {address} is on another machine" in refused.err
    chosen = haop("init", "near")
    assert "runtime local: Docker at" in chosen.out


def test_exiting_container_can_be_inspected_and_updated(folder: Path) -> None:
    """While a container exits, the container runtime fails Docker's requests with many different messages."""
    require_compose()
    containers, volume = Containers(folder.name, "of this test"), f"{folder.name}_db1"
    labels = {IDENTITY: "of this test", "com.docker.compose.project": folder.name, "com.docker.compose.service": "db1"}
    client = containers.client
    made = client.create_container(
        "postgres:17",
        ["1000"],
        entrypoint=["sleep"],
        labels={**labels, "com.docker.compose.oneoff": "False"},
        host_config=client.create_host_config(binds=[f"{volume}:/kept"], network_mode="none"),
    )["Id"]
    try:
        with ThreadPoolExecutor() as pool, stop_event() as stop:
            jobs = [pool.submit(repeat_until, stop, lambda: containers.servers("db1"))]
            jobs += [pool.submit(repeat_until, stop, lambda: containers.set_restart("db1", "no"))]
            for _ in range(10):
                client.start(made)
                time.sleep(0.1)
                client.kill(made)
                time.sleep(0.05)
        assert [job.result() for job in jobs] == [None, None]
    finally:
        client.remove_container(made, force=True, v=True)
        client.remove_volume(volume)


@contextmanager
def stop_event() -> Iterator[threading.Event]:
    stop = threading.Event()
    try:
        yield stop
    finally:
        stop.set()


def repeat_until(stop: threading.Event, act: Callable[[], object]) -> None:
    while not stop.is_set():
        act()


def test_exec_output_is_complete_when_it_arrives_with_the_headers(
    shop: Cluster, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a busy machine the program exits before the client reads the response headers, so all arrives at once."""
    with buffering_proxy(folder / "engine.sock") as address:
        monkeypatch.setenv("DOCKER_HOST", address)
        containers = Containers(shop.project.spec.name, shop.secrets.cluster_id)
        done = run_inside(
            containers.client,
            containers.id("db1"),
            ["sh", "-c", 'echo "$WORD"; id -un >&2; exit 3'],
            user="postgres",
            variables={"WORD": "first"},
        )
    assert done == (3, "first\n", "postgres\n")


@contextmanager
def buffering_proxy(path: Path) -> Iterator[str]:
    """A proxy for the Docker socket that buffers responses until Docker is silent for 0.3 s."""
    real = engine_address().removeprefix("unix://")

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.socket(socket.AF_UNIX) as engine, suppress(BrokenPipeError):
                engine.connect(real)
                buffered, more = b"", b"-"
                while more:
                    ready, _, _ = select.select((self.request, engine), (), (), 0.3)
                    if engine in ready:
                        buffered += (more := engine.recv(65536))
                    elif self.request in ready:
                        more = self.request.recv(65536)
                        engine.sendall(more)
                    if not ready or not more:
                        self.request.sendall(buffered)
                        buffered = b""

    with socketserver.ThreadingUnixStreamServer(str(path), Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"unix://{path}"
        finally:
            server.shutdown()
