"""What status, a switchover and a failover cost: logins, started programs, requests to Docker, imports.

The limits are a little above today's counts. Raise one only if its command is worth being slower for the reason.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.cluster.trends import sample
from haop.operations.up import up
from haop.postgres.binaries import installations
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import run
from tests import support
from tests.postgres import costs

# For each runtime.
DOCKER_REQUESTS = {
    "status": {"local": 0, "compose": 17},
    "switchover": {"local": 0, "compose": 70},
    "failover": {"local": 0, "compose": 50},
}
NEVER_NEEDED = {"jinja2", "haop.backup.repository", "haop.engines.patroni", "haop.etcd", "haop.cli.commands.backup"}


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with support.folder() as folder:
        project = support.make_project(folder / "shop", runtime=runtime, parameters={"log_connections": "on"})
        with support.running(project) as cluster:
            yield cluster


def names(programs: list[str]) -> list[str]:
    return [Path(program.split()[0]).name for program in programs]


@pytest.mark.quick
def test_hooks_of_features_import_nothing_that_only_some_commands_need() -> None:
    script = "import sys; from haop.cluster.feature import features; features(); print(*sys.modules)"
    modules = {*run((sys.executable, "-P", "-c", script)).stdout.split()}
    assert "haop.logical.feature" in modules
    assert {*NEVER_NEEDED, "cryptography"} & modules == set()


@pytest.mark.runtimes("local", "compose")
def test_status(shop: Cluster, runtime: str) -> None:
    sample(shop)  # as the guard does
    found = costs.of(shop.project.root, "status")
    assert len(found.logins) == 3, "one on each node, and the application's"
    assert found.programs == []
    assert len(found.docker_requests) <= DOCKER_REQUESTS["status"][runtime]
    assert not {*NEVER_NEEDED, "cryptography", "haop.cli.commands.roles"} & {*found.modules}
    assert ("docker" in found.modules) == (runtime == "compose")


@pytest.mark.runtimes("local", "compose")
def test_status_starts_no_program_in_the_endpoint(folder: Path, runtime: str) -> None:
    with support.running(support.make_project(folder / "shop", runtime=runtime, endpoint=True)) as cluster:
        sample(cluster)
        found = costs.of(cluster.project.root, "status")
    assert len(found.logins) == 4, "one more, through the endpoint"
    assert found.programs == []
    assert [request for request in found.docker_requests if request.startswith("POST")] == []
    assert "cryptography" not in found.modules


@pytest.mark.runtimes("local", "compose")
def test_switchover(shop: Cluster, runtime: str) -> None:
    old, new, begun = support.primary_of(shop), support.standby_of(shop), SYSTEM_CLOCK.now()
    found = costs.of(shop.project.root, "switchover", "--yes")
    logins = [
        line.message for line in shop.runtime.logs([new], since=begun) if f"application_name={old}" in line.message
    ]
    assert len([line for line in logins if line.startswith("connection authorized")]) == 2, "the node script's"
    assert len(found.logins) <= 9, "without a guard, three of them are for ANALYZE"
    probes = len([*installations()]) + 2 if runtime == "local" else 0  # for the version, TLS and the servers' user
    assert names(found.programs).count("postgres") <= probes
    assert [name for name in names(found.programs) if name != "postgres"] == ["sh"] * (runtime == "local")
    assert len(found.docker_requests) <= DOCKER_REQUESTS["switchover"][runtime]
    assert not NEVER_NEEDED & {*found.modules}


@pytest.mark.runtimes("local", "compose")
def test_failover(shop: Cluster, runtime: str) -> None:
    shop.runtime.kill(support.primary_of(shop))
    found = costs.of(shop.project.root, "failover", "--yes")
    up(shop, support.Quiet())
    assert len(found.logins) <= 5
    assert found.programs == []
    assert len(found.docker_requests) <= DOCKER_REQUESTS["failover"][runtime]
    assert not {*NEVER_NEEDED, "cryptography"} & {*found.modules}
