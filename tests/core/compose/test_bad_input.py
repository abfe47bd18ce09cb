"""Bad input and failures on Compose give one clear message and cause no unrequested change."""

import json
import os
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer
from typing import Any

import pytest

from haop.core.cluster import Cluster
from haop.model.health import Health
from tests import support
from tests.cli.refusals import Refusals, edit, snapshot
from tests.conftest import Haop
from tests.core.compose import stacks


@pytest.fixture
def refused(haop: Haop, folder: Path) -> Refusals:
    return Refusals(haop, folder)


@pytest.fixture
def shop(folder: Path) -> Iterator[Cluster]:
    """A rendered stack that was never started; it is removed afterwards."""
    made = support.make_project(folder / "shop", runtime="compose")
    stacks.render_files(made)
    with stacks.cleaned_up(made):
        yield made


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with support.folder() as folder, stacks.up_and_running(folder / "shop") as cluster:
        support.sql(cluster, "db1", "CREATE TABLE kept AS SELECT 42 AS answer")
        yield cluster


@pytest.fixture
def live(shared: Cluster) -> Iterator[Cluster]:
    """A running pair, healthy and with the same haop.toml before and after each test."""
    before = config(shared).read_text()
    yield shared
    config(shared).write_text(before)
    assert stacks.up(shared).health is Health.HEALTHY


def config(cluster: Cluster) -> Path:
    return cluster.project.root / "haop.toml"


def nothing_was_made(cluster: Cluster) -> bool:
    return stacks.leftovers(cluster.project.spec.name) == []


# --- Docker and Compose


def refused_in_subprocess(where: Path, *arguments: str, says: tuple[str, ...], **more: Any) -> None:
    """Like `Refusals`, but in a subprocess: docker-py leaks a socket when the connection fails."""
    before = snapshot(where)
    done = stacks.haop_subprocess(where, *arguments, **more)
    assert done.code == 2, done
    assert not done.out
    assert done.err.startswith("error: ")
    assert done.err.count("error: ") == 1
    for words in says:
        assert words in done.err
    assert snapshot(where) == before


@pytest.mark.parametrize("command", ["up", "status", "down"])
def test_missing_docker_socket(shop: Cluster, folder: Path, command: str) -> None:
    nowhere = {**os.environ, "DOCKER_HOST": "unix:///nonexistent.sock"}
    says = ("Docker does not answer at", "/nonexistent.sock", "start Docker")
    refused_in_subprocess(folder, "-C", "shop", command, says=says, env=nowhere)


def test_docker_refuses_connections(shop: Cluster, folder: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(folder / "dead.sock"))
        environment = {**os.environ, "DOCKER_HOST": f"unix://{folder}/dead.sock"}
        says = ("Docker does not answer at", "dead.sock", "start Docker")
        refused_in_subprocess(folder, "-C", "shop", "up", says=says, env=environment)


def test_unknown_docker_context(shop: Cluster, folder: Path) -> None:
    environment = {name: value for name, value in os.environ.items() if name != "DOCKER_HOST"}
    says = ("there is no Docker context 'nowhere'", "docker context ls")
    refused_in_subprocess(folder, "-C", "shop", "up", says=says, env={**environment, "DOCKER_CONTEXT": "nowhere"})


@pytest.mark.ci
def test_no_permission_on_docker_socket(folder: Path, other_user: dict[str, Any]) -> None:
    os.chown(folder, other_user["user"], other_user["group"])
    as_user = {**other_user, "env": {**os.environ, "HOME": str(folder)}}
    ports = str(support.free_ports(2))
    made = stacks.haop_subprocess(folder, "init", "shop", "--runtime", "compose", "--first-port", ports, **as_user)
    assert made.code == 0, made.err
    says = ("no permission to connect to Docker at ", "join the group that owns the socket")
    for command in ("up", "status", "down"):
        refused_in_subprocess(folder, "-C", "shop", command, says=says, **as_user)


@contextmanager
def fake_old_docker(where: Path) -> Iterator[str]:
    """A fake Docker 19.03, because real old versions are not available."""

    class Old(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps({"Version": "19.03.15", "ApiVersion": "1.40", "MinAPIVersion": "1.12"}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """A Unix socket's client has no address to log."""

    with ThreadingUnixStreamServer(str(where), Old) as server:
        server.daemon_threads = True
        serving = threading.Thread(target=server.serve_forever)
        serving.start()
        try:
            yield f"unix://{where}"
        finally:
            server.shutdown()
            serving.join()


def test_docker_version_too_old(
    refused: Refusals, shop: Cluster, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fake_old_docker(folder / "old.sock") as address, monkeypatch.context() as patch:
        patch.setenv("DOCKER_HOST", address)
        refused("-C", "shop", "up", says=("Docker 19.03.15 is too old", "20.10 or newer"))


@pytest.mark.parametrize(("script", "says"), [
    ("echo \"docker: 'compose' is not a docker command.\" >&2; exit 1", ("Docker Compose v2 is not installed",)),
    ("echo 2.17.3", ("Docker Compose 2.17.3 is too old", "2.20 or newer")),
    ("echo v1.29.2", ("Docker Compose v1.29.2 is too old", "2.20 or newer")),
    (None, ("Docker Compose v2 is not installed",)),
], ids=["missing", "too-old", "version-1", "no-docker-command"])  # fmt: skip
def test_compose_missing_or_too_old(
    *,
    refused: Refusals,
    shop: Cluster,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    script: str | None,
    says: tuple[str, ...],
) -> None:
    (programs := folder / "bin").mkdir()
    if script:
        (programs / "docker").write_text(f"#!/bin/sh\n{script}\n")
        (programs / "docker").chmod(0o755)
    with monkeypatch.context() as patch:
        patch.setenv("PATH", f"{programs}:{os.environ['PATH']}" if script else str(programs))
        refused("-C", "shop", "up", says=(*says, "docs.docker.com/compose/install"))
    assert nothing_was_made(shop)


# --- Images, ports, volumes, names


@pytest.mark.parametrize("where", ["compose", "redis"])
def test_missing_image(haop: Haop, shop: Cluster, where: str) -> None:
    if where == "compose":
        edit(config(shop), r"^# image = .*", 'image = "nonexistent-haop-image:1"')
    else:
        edit(config(shop), r"^enabled = false(?= +# default)", "enabled = true")
        edit(config(shop), r'^image = "redis:7"', 'image = "nonexistent-haop-image:1"')
    done = haop("-C", "shop", "up")
    assert done.code == 2, done.err
    assert done.err.count("error: ") == 1
    assert "nonexistent-haop-image" in done.err.partition("error: ")[2]
    assert re.search("cannot pull the image nonexistent-haop-image:1|no image nonexistent-haop-image:1", done.err)
    assert nothing_was_made(shop)


def test_port_in_use_by_a_process(refused: Refusals, shop: Cluster) -> None:
    port = shop.project.spec.nodes[1].port
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # the port may be in TIME_WAIT
        taken.bind(("127.0.0.1", port))
        taken.listen()
        refused("-C", "shop", "up", says=(f"port {port} of db2 is in use by process {os.getpid()} (",))
    assert nothing_was_made(shop)


@contextmanager
def foreign_container(*arguments: str) -> Iterator[str]:
    """Run a container that does not belong to the cluster, and yield its name."""
    name = f"haop-test-stranger-{os.getpid()}"
    stacks.docker("run", "--detach", "--rm", "--name", name, *arguments, "redis:7")
    try:
        yield name
    finally:
        stacks.docker("rm", "--force", "--volumes", name)


def test_port_in_use_by_another_container(refused: Refusals, shop: Cluster) -> None:
    port = shop.project.spec.nodes[1].port
    with foreign_container("--publish", f"127.0.0.1:{port}:6379") as name:
        refused("-C", "shop", "up", says=(f"port {port} of db2 is in use by the container {name}",))
    assert nothing_was_made(shop)


@pytest.mark.parametrize("volume", ["db2", "cluster"])
def test_foreign_volume_with_the_same_name(refused: Refusals, shop: Cluster, volume: str) -> None:
    name = f"{shop.project.spec.name}_{volume}"
    stacks.docker("volume", "create", name)
    try:
        refused("-C", "shop", "up", says=(f"the volume {name} does not belong to this cluster",))
    finally:
        stacks.docker("volume", "rm", name)
    assert nothing_was_made(shop)


def test_a_volume_of_another_cluster(folder: Path, haop: Haop) -> None:
    """db2's volume holds another cluster's data, copied there by hand."""
    with stacks.up_and_running(folder / "one") as one, stacks.up_and_running(folder / "two") as two:
        for cluster in (one, two):
            assert haop("-C", str(cluster.project.root), "down").code == 0
        names = one.project.spec.name, two.project.spec.name
        config(one).write_text(config(one).read_text().replace(f'name = "{names[0]}"', 'name = "renamed"'))
        renamed = haop("-C", "one", "up")
        output = f"the volumes of this cluster have its former name {names[0]}; as renamed it would start empty"
        assert (renamed.code, output in renamed.err) == (2, True)
        config(one).write_text(config(one).read_text().replace('name = "renamed"', f'name = "{names[0]}"'))
        stacks.docker(
            "run",
            "--rm",
            "--volume",
            f"{names[0]}_db2:/from:ro",
            "--volume",
            f"{names[1]}_db2:/to",
            "--entrypoint",
            "sh",
            "postgres:18",
            "-c",
            "rm -rf /to/18 && cp -a /from/18 /to/18",
        )
        done = haop("-C", "two", "up")
        assert done.code == 2, done.err
        assert f"the volume {names[1]}_db2 belongs to another cluster (system identifier " in done.err
        assert f"docker volume rm {names[1]}_db2" in done.err


@pytest.mark.parametrize(
    "command",
    [("up",), ("down",), ("down", "--volumes", "--yes")],
    ids=["up", "down", "down-volumes"],
)
def test_another_folder_with_the_same_name(
    refused: Refusals, folder: Path, live: Cluster, command: tuple[str, ...]
) -> None:
    name, root = live.project.spec.name, live.project.root
    before = stacks.start_times(live), snapshot(root)
    two = support.make_project(folder / "two", runtime="compose")
    edit(config(two), "^name = .*", f'name = "{name}"')
    stacks.render_files(stacks.loaded(two.project.root))
    refused("-C", "two", *command, says=(f"a Compose project named {name} already exists, from {root}/stack",))
    assert (stacks.start_times(live), snapshot(root)) == before
    assert support.sql(live, "db2", "SELECT answer FROM kept") == [(42,)]


def test_hand_edited_stack_file_is_kept(refused: Refusals, shop: Cluster) -> None:
    with (shop.project.stack / "compose.yaml").open("a") as file:
        file.write("# mine\n")
    for command in ("render", "up"):
        output = refused("-C", "shop", command, says=("stack/compose.yaml was edited by hand", "haop.toml"))
        assert "-# mine" in output
    assert nothing_was_made(shop)


@pytest.mark.parametrize(("setting", "says"), [
    ('shared_buffers = "lots"', ("shared_buffers", "lots")),
    ("max_conections = 200", ("max_conections",)),
    ("max_connections = -5", ("max_connections", "-5")),
])  # fmt: skip
def test_a_setting_that_postgres_rejects(refused: Refusals, shop: Cluster, setting: str, says: tuple[str, ...]) -> None:
    edit(config(shop), r"^\[postgres.parameters\].*", f"[postgres.parameters]\n{setting}")
    refused("-C", "shop", "up", says=("PostgreSQL rejects its settings", "haop.toml", *says))
    assert nothing_was_made(shop)


def test_missing_init_scripts_folder(haop: Haop, shop: Cluster) -> None:
    edit(config(shop), "^# init_scripts = .*", 'init_scripts = "nowhere"')
    done = haop("-C", "shop", "up")
    assert done.code == 2, done
    assert done.err.count("error: ") == 1
    assert "nowhere" in done.err.partition("error: ")[2]
    assert not (shop.project.root / "nowhere").exists()


# --- Failures that status reports and up repairs


def test_missing_image_stops_no_running_container(live: Cluster, haop: Haop) -> None:
    root = live.project.root
    edit(root / "haop.toml", r"^# image = .*", 'image = "nonexistent-haop-image:1"')
    done = haop("-C", str(root), "up", "--yes")
    assert done.code == 2, done.err
    assert "nonexistent-haop-image:1" in done.err
    assert haop("-C", str(root), "status").code == 0


@pytest.mark.parametrize("which", ["replication", "apps"])
def test_disconnected_node_is_reported_and_reconnected_by_up(live: Cluster, haop: Haop, which: str) -> None:
    name, root = live.project.spec.name, str(live.project.root)
    networks = {"replication": [f"{name}-replication"], "apps": [name]}[which]
    for network in networks:
        stacks.docker("network", "disconnect", network, stacks.container(live, "db2"))
    output = haop("-C", root, "status")
    assert output.code == 3
    assert "disconnected from the network" in output.out
    for network in networks:
        assert network in output.out.partition("disconnected from the network")[2]
    before = stacks.start_times(live)
    done = haop("-C", root, "up")
    assert done.code == 0, done.err
    assert stacks.start_times(live) == before
    assert haop("-C", root, "status").code == 0
    for known in ("db2", "db2.replication"):
        assert stacks.execute(live, "db1", f"getent hosts {known}")


def test_missing_pg_control_is_not_mistaken_for_another_cluster(live: Cluster, haop: Haop) -> None:
    root = str(live.project.root)
    live.runtime.stop("db2")
    support.run_shell_on_node(live, "db2", 'rm "$PGDATA/global/pg_control"')
    done = haop("-C", root, "up")
    assert "global/pg_control is missing or unreadable" in done.out + done.err
    assert "volume rm" not in done.out + done.err
    assert haop("-C", root, "rebuild", "db2", "--yes").code == 0


def test_memory_limit_too_small_to_start_is_reported(shop: Cluster, haop: Haop) -> None:
    edit(config(shop), "^# memory = .*", 'memory = "8m"')
    done = haop("-C", "shop", "up")
    assert done.code == 1, done
    assert "memory" in done.err.partition("error: ")[2]
