"""The `web` sidecar gets its connection settings, and survives a failover without a restart."""

import json
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.compose import stacks

IMAGE = 'image = "haop-test-web"'


def with_web(*lines: str, source: str = IMAGE) -> Callable[[Cluster], Cluster]:
    """A function that adds the test application to haop.toml, on a free port."""

    def change(made: Cluster) -> Cluster:
        spec = made.project.spec
        taken = {node.port for node in spec.nodes} | {addon.port for addon in spec.sidecars.values()}
        port = next(port for port in iter(lambda: support.free_ports(1), None) if port not in taken)
        text = "\n".join(["", "[web]", source, f"port = {port}", "listens_on = 8000", *lines, ""])
        return stacks.append_toml(made, text)

    return change


def application_status(cluster: Cluster) -> dict[str, Any]:
    """The application's JSON status. The timeout is long: a connection may wait for a dead node."""
    web = cluster.project.spec.sidecars["web"]
    with urllib.request.urlopen(f"http://127.0.0.1:{web.port}/", timeout=60) as answer:
        found: dict[str, Any] = json.load(answer)
    return found


def await_answer(cluster: Cluster) -> dict[str, Any]:
    def answer() -> dict[str, Any] | None:
        try:
            return application_status(cluster)
        except OSError:
            return None

    return wait_until(answer, deadline=60, pause=0.1, waiting_for="the application to answer")


def await_writes_to(cluster: Cluster, node: str) -> None:
    wait_until(
        lambda: application_status(cluster)["write"] == [node, "read-write", None],
        deadline=60,
        pause=0.2,
        waiting_for=f"the application to write to {node}",
    )


def environment(cluster: Cluster) -> dict[str, str]:
    """The environment that `docker inspect` shows to every user of Docker."""
    return dict(entry.split("=", 1) for entry in stacks.inspect(cluster, "web")["Config"]["Env"])


def add_to_env(cluster: Cluster, line: str) -> None:
    with (cluster.project.root / ".env").open("a") as file:
        file.write(f"{line}\n")


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    """A pair without Redis, and an application with custom variables. Each test leaves it healthy; roles may move."""
    lines = ("[web.environment]", 'GREETING = "${HELLO}, world"', 'PRICE = "$$5"', "DEBUG = false")

    def change(made: Cluster) -> Cluster:
        add_to_env(made, "HELLO=good morning")
        env = made.project.root / ".env"  # in files, a password may have what a URL cannot
        env.write_text(env.read_text().replace(made.secrets.database_password, '"p@ss/w%rd it\'s"'))
        (home := made.project.root / "app").mkdir()
        (home / "Dockerfile").write_text("FROM haop-test-web\nENV BUILT=here\n")
        return with_web(*lines, source='build = "app"')(made)

    with support.folder() as folder, stacks.up_and_running(folder / "shop", change) as cluster:
        image = stacks.inspect(cluster, "web")["Config"]["Image"]
        yield cluster
    stacks.docker("image", "rm", image)


# --- Secrets in files


def test_application_gets_passwords_from_files_not_environment(folder: Path) -> None:
    with stacks.up_and_running(folder / "shop", with_web(), redis=True) as cluster:
        found = await_answer(cluster)
        assert found["write"] == ["db1", "read-write", None]
        assert found["read"] == ["db2", "read-only", None]
        assert found["redis"] == "PONG"
        urls = {name: url for name, url in found["environment"].items() if not name.endswith("_FILE")}
        assert set(urls) == {"DATABASE_URL", "DATABASE_READ_URL", "REDIS_URL"}
        assert urls["DATABASE_URL"].startswith("postgresql://shop@db1:5432,db2:5432/shop?")
        assert urls["REDIS_URL"] == "redis://redis:6379/0"
        shown = "\n".join(environment(cluster).values())
        own = cluster.secrets
        assert own.database_password not in shown
        assert own.values["REDIS_PASSWORD"] not in shown
        assert environment(cluster)["PORT"] == "8000"


def test_application_without_redis_has_no_redis_url(shop: Cluster) -> None:
    found = await_answer(shop)
    assert found["write"] == [support.primary_of(shop), "read-write", None]
    assert found["redis"] is None
    assert "REDIS_URL" not in found["environment"]


def test_an_application_writes_to_the_new_primary_without_a_restart(shop: Cluster, haop: Haop) -> None:
    root, old, new = str(shop.project.root), support.primary_of(shop), support.standby_of(shop)
    assert await_answer(shop)["write"] == [old, "read-write", None]
    before = stacks.inspect(shop, "web")["State"]["StartedAt"]
    stacks.docker("kill", stacks.container(shop, old))
    done = haop("-C", root, "failover", "--yes")
    assert done.code == 0, done.err
    await_writes_to(shop, new)
    done = haop("-C", root, "rejoin", old, "--yes")
    assert done.code == 0, done.err
    assert application_status(shop)["write"] == [new, "read-write", None]
    assert application_status(shop)["read"] == [old, "read-only", None]
    assert stacks.inspect(shop, "web")["State"]["StartedAt"] == before
    assert stacks.inspect(shop, "web")["RestartCount"] == 0


# --- Secrets in the environment


def test_secrets_in_environment_work_and_are_reported(folder: Path, haop: Haop) -> None:
    with stacks.up_and_running(folder / "shop", with_web('secrets = "env"'), redis=True) as cluster:
        found, own = await_answer(cluster), cluster.secrets
        assert found["write"] == ["db1", "read-write", None]
        assert found["read"] == ["db2", "read-only", None]
        assert found["redis"] == "PONG"
        assert found["environment"]["DATABASE_URL"].startswith(f"postgresql://shop:{own.database_password}@db1:5432,")
        assert found["environment"]["REDIS_URL"] == f"redis://:{own.values['REDIS_PASSWORD']}@redis:6379/0"
        assert not [name for name in found["environment"] if name.endswith("_FILE")]
        status = haop("-C", "shop", "status", "--json")
        assert status.code == 0, "the finding is only informational"
        assert "secrets-in-environment" in {finding["code"] for finding in json.loads(status.out)["findings"]}
        stack = "".join(path.read_text() for path in cluster.project.stack.rglob("*") if path.is_file())
        assert own.database_password not in stack


@pytest.mark.parametrize("password", ["p@ss/word", "100%", "a b", "naïve", "do$lar", "quo'te"])
def test_password_invalid_in_a_url_is_refused(folder: Path, haop: Haop, password: str) -> None:
    cluster = with_web('secrets = "env"')(support.make_project(folder / "shop", runtime="compose"))
    env = cluster.project.root / ".env"
    env.write_text(env.read_text().replace(cluster.secrets.database_password, f'"{password}"'))
    for command in ("up", "render"):
        done = haop("-C", "shop", command)
        assert done.code == 2
        assert done.err.count("error: ") == 1
        assert "DATABASE_PASSWORD has characters that a URL cannot contain" in done.err
        assert password not in done.err
    assert stacks.leftovers(cluster.project.spec.name) == []


# --- Custom variables and images


def test_custom_variables_take_values_from_env(shop: Cluster) -> None:
    found = environment(shop)
    assert {name: found[name] for name in ("GREETING", "PRICE", "DEBUG")} == {
        "GREETING": "good morning, world",
        "PRICE": "$5",
        "DEBUG": "false",
    }


def test_variable_missing_in_env_is_refused(folder: Path, haop: Haop) -> None:
    """Compose would substitute an empty string."""
    made = support.make_project(folder / "shop", runtime="compose")
    with (made.project.root / "haop.toml").open("a") as file:
        file.write('\n[web]\nimage = "haop-test-web"\n[web.environment]\nTOKEN = "${NOWHERE}"\n')
    for command in (("up",), ("render",)):
        done = haop("-C", "shop", *command)
        assert done.code == 2, done
        assert ".env: NOWHERE is missing, but [web.environment] in haop.toml uses it" in done.err
    assert haop("-C", "shop", "status").code == 4, "status does not need the variable"


def test_an_application_is_built_from_its_folder(shop: Cluster) -> None:
    assert environment(shop)["BUILT"] == "here"


# --- The application in status and up


@pytest.mark.parametrize("gone", ["stop", "pause", "rm"])
def test_stopped_application_is_reported_and_restarted_by_up(shop: Cluster, haop: Haop, gone: str) -> None:
    root = str(shop.project.root)
    await_answer(shop)
    stacks.docker(gone, *(("--force",) if gone == "rm" else ()), stacks.container(shop, "web"))
    status = haop("-C", root, "status", "--json")
    assert status.code == 3
    found = [finding for finding in json.loads(status.out)["findings"] if finding["code"] == "addon-down"]
    assert [finding["node"] for finding in found] == ["web"]
    before = {name: stacks.inspect(shop, name)["State"]["StartedAt"] for name in stacks.nodes(shop)}
    done = haop("-C", root, "up")
    assert done.code == 0, done.err
    assert await_answer(shop)["write"] == [support.primary_of(shop), "read-write", None]
    after = {name: stacks.inspect(shop, name)["State"]["StartedAt"] for name in stacks.nodes(shop)}
    assert after == before
