"""What status, doctor, an idle up, a switchover and a failover cost: logins, programs, requests to Docker, imports.

The limits are a little above today's counts. Raise one only if its command is worth being slower for the reason.

To stay below them, a command's steps share one session on each node (`Cluster.connected`), and a feature imports inside
its hooks what only they need. Compiled templates are kept beside the bytecode.
"""

import sys
from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.cluster.trends import sample
from haop.core.operations.up import up
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import run
from tests import support
from tests.core.postgres import costs

DOCKER_REQUESTS = {"status": 17, "switchover": 70, "failover": 50}
NEVER_NEEDED = {
    "jinja2",
    "yaml",
    "haop.backup.repository",
    "haop.core.engines.patroni",
    "haop.clients.etcd",
    "haop.cli.commands.backup",
}


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with support.folder() as folder:
        project = support.make_project(folder / "shop", runtime=runtime, parameters={"log_connections": "on"})
        with support.running(project) as cluster:
            yield cluster


@pytest.mark.quick
def test_hooks_of_features_import_nothing_that_only_some_commands_need() -> None:
    script = (
        "import sys; from haop.core.cluster.feature import features; "
        "from haop.model.config.deployment import HOSTS; features(HOSTS); print(*sys.modules)"
    )
    modules = {*run((sys.executable, "-P", "-c", script)).stdout.split()}
    assert "haop.addons.logical.feature" in modules
    assert {*NEVER_NEEDED, "cryptography"} & modules == set()


@pytest.mark.quick
def test_findings_of_an_adopted_stack_import_neither_adopt_nor_init() -> None:
    script = "import sys, haop.steps.adoption.findings; print(*sys.modules)"
    modules = {*run((sys.executable, "-P", "-c", script)).stdout.split()}
    assert {*NEVER_NEEDED, "haop.steps.adoption.container", "haop.core.operations.init"} & modules == set()


@pytest.mark.runtimes("compose")
def test_status(shop: Cluster) -> None:
    sample(shop)  # as the guard does
    found = costs.of(shop.project.root, "status")
    assert len(found.logins) == 3, "one on each node, and the application's"
    assert found.programs == []
    assert len(found.docker_requests) <= DOCKER_REQUESTS["status"]
    assert not {*NEVER_NEEDED, "cryptography", "haop.cli.commands.roles"} & {*found.modules}


@pytest.mark.runtimes("compose")
@pytest.mark.parametrize(("command", "logins"), [("up", 8), ("doctor", 15)])
def test_command_with_nothing_to_do(shop: Cluster, command: str, logins: int) -> None:
    reloading = 1.1  # a file counts as changed until a reload in a later second
    SYSTEM_CLOCK.sleep(reloading)
    up(shop, support.Quiet())
    found = costs.of(shop.project.root, command)
    assert len(found.logins) <= logins
    assert len([each for each in found.programs if each.startswith("docker")]) <= 2, "Compose's version and hashes"
    assert [each for each in found.docker_requests if "/containers/create" in each] == []


def test_borrowed_session_returns_with_its_former_settings(shop: Cluster) -> None:
    name, sessions = support.primary_of(shop), shop.accounts.sessions
    state = "SELECT pg_backend_pid(), current_setting('synchronous_commit'), current_setting('search_path')"
    with sessions.reusing():
        with sessions.borrowed(shop.runtime.endpoint(name), shop.accounts.admin) as session:
            before = session.execute(state).fetchone()
            session.execute("SET synchronous_commit = off; SET search_path = public")
        with shop.connected(name) as session:
            assert session.execute(state).fetchone() == before


@pytest.mark.runtimes("compose")
def test_switchover(shop: Cluster) -> None:
    old, new, begun = support.primary_of(shop), support.standby_of(shop), SYSTEM_CLOCK.now()
    found = costs.of(shop.project.root, "switchover", "--yes")
    logins = [
        line.message for line in shop.runtime.logs([new], since=begun) if f"application_name={old}" in line.message
    ]
    assert len([line for line in logins if line.startswith("connection authorized")]) == 2, "the node script's"
    assert len(found.logins) <= 9, "without a guard, three of them are for ANALYZE"
    assert found.programs == []
    assert len(found.docker_requests) <= DOCKER_REQUESTS["switchover"]
    assert not NEVER_NEEDED & {*found.modules}


@pytest.mark.runtimes("compose")
def test_failover(shop: Cluster) -> None:
    shop.runtime.kill(support.primary_of(shop))
    found = costs.of(shop.project.root, "failover", "--yes")
    up(shop, support.Quiet())
    assert len(found.logins) <= 5
    assert found.programs == []
    assert len(found.docker_requests) <= DOCKER_REQUESTS["failover"]
    assert not {*NEVER_NEEDED, "cryptography"} & {*found.modules}
