"""An adopted application is copied for staging, and deployed into a new folder for each release."""

import shutil

import pytest

from haop.core.project import private_folder
from tests import support
from tests.conftest import require_compose
from tests.copies import assert_refused, copy_of
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker
from tests.steps.adoption.shop import SHOP
from tests.steps.drift.shop import Shop

pytestmark = pytest.mark.timeout(600)


@pytest.fixture
def shop(folder, monkeypatch):
    require_compose()
    monkeypatch.setenv("XDG_STATE_HOME", str(folder / "state"))
    (first := folder / "releases/1").mkdir(parents=True)
    (first / "Dockerfile").write_text("FROM scratch\nCOPY . /app\n")  # So the secrets get a private folder.
    with Stack(first, 17, *SHOP).running() as stack:
        made = Shop(stack, None)
        made.script(f"adopt db --yes --json --first-port {support.free_ports(2)}")
        yield made


def test_a_copy_is_refused_until_the_stack_runs_from_it(shop):
    stack, original = shop.stack, shop.stack.project
    first, env = stack.folder, (original / ".env").read_text()
    former_secrets = private_folder.of(original)
    second = copy_of(first, first.with_name("2"))
    copy = second / original.name
    (copy / ".env").write_text(f"{env}# of the copy\n")

    for command in ("psql -c SELECT", "up --yes", "down"):
        assert_refused(copy, original, command)
    assert ((original / ".env").read_text(), (copy / ".env").read_text()) == (env, f"{env}# of the copy\n")
    assert_refused(copy_of(original, first / "staging"), original, "down")
    shutil.rmtree(first / "staging")

    stack.folder, stack.project, stack.file = second, copy, second / "compose.yaml"
    stack.edit("work_mem=8MB", "work_mem=11MB")
    stack.edit("PGHOST: db", "RELEASE: two, PGHOST: db")
    shop.deploy()
    assert "is no longer" in shop.script("status")
    assert "so this folder replaces" in shop.script("up --yes")
    for node in ("db1", "db2"):
        assert support.sql(stack.cluster, node, "SHOW work_mem") == [("11MB",)]
    assert_refused(original, copy, "down")

    shutil.rmtree(first)
    shop.script("up --yes")
    assert not [*former_secrets.rglob("*.key"), *former_secrets.glob(".env")]
    assert stack.sql("SELECT count(*) FROM orders") == "1000"

    shop.script("down")
    unused = docker("volume", "ls", "--quiet", "--filter=dangling=true").split()  # A prune deletes these.
    assert [name for name in unused if name in {f"{stack.name}_data", f"{copy.name}_db2"}] == []
    assert docker("ps", "--quiet", f"--filter=volume={stack.name}_data")  # No prune removes a running container.
    shop.script("up --yes")
    assert not docker("ps", "--all", "--quiet", f"--filter=name={copy.name}-keeper")
    assert stack.await_sql("SELECT count(*) FROM orders") == "1000"
