"""A moved or duplicated project directory of local servers is reported, and the running cluster stays accessible.

Containers do not need the directory: see `tests/core/compose/test_applied.py`.
"""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load
from haop.system.programs import run
from tests import support
from tests.conftest import Haop


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster,
    ):
        try:
            yield cluster
        finally:
            with suppress(OSError):  # a failed test may have left the directory moved
                (folder / "moved").rename(folder / "shop")


@pytest.fixture(autouse=True)
def cluster_undisturbed(shop: Cluster) -> Iterator[None]:
    """Assert that the cluster is healthy after each test and that the primary was not restarted."""
    before = support.sql(shop, "db1", "SELECT pg_postmaster_start_time()")
    yield
    support.await_health(shop)
    assert support.sql(shop, "db1", "SELECT pg_postmaster_start_time()") == before


def assert_refused(haop: Haop, folder: Path, command: str, *says: str) -> None:
    done = haop("-C", str(folder), command)
    assert done.code == 2, done
    assert done.err.count("error: ") == 1
    for word in says:
        assert word in done.err


def test_moved_project_directory_is_reported(shop: Cluster, haop: Haop) -> None:
    root = shop.project.root
    moved = root.rename(root.with_name("moved"))
    found = status.observe(Cluster.of(load(moved)))
    (finding,) = (f for f in found.findings if f.code == "folder-lost")
    assert f"db1 and db2 cannot be restarted: their files in {root}/.haop are gone" in finding.message
    assert_refused(haop, moved, "up", f"their files in {root}/.haop are gone", "haop down, haop up")
    moved.rename(root)
    assert haop("-C", str(root), "up").code == 0, "put back, everything is as it was"


def test_git_clean_spares_the_data_and_join_writes_the_passwords_again(shop: Cluster, haop: Haop) -> None:
    root = shop.project.root
    passwords = (root / ".env").read_text()
    for words in (("init",), ("add", "haop.toml", ".gitignore"), ("clean", "-fdx")):
        run(("git", "-C", str(root), *words))
    shutil.rmtree(root / ".git")
    assert (root / ".haop/local/db1/data/PG_VERSION").exists()
    assert (done := haop("-C", str(root), "join")).code == 0, done
    assert (root / ".env").read_text() == passwords
    assert (done := haop("-C", str(root), "up")).code == 0, done


def test_second_checkout_is_refused(shop: Cluster, haop: Haop) -> None:
    root = shop.project.root
    second = root.with_name("second")
    shutil.copytree(root, second, ignore=shutil.ignore_patterns(".haop"))
    port = shop.project.spec.nodes[0].port
    assert_refused(haop, second, "up", f"port {port} of db1 is in use by process", f"{root}/.haop/local/db1/data")
    done = haop("-C", str(second), "status")
    assert f"{root}/.haop/local/db1/data" in done.out.replace("\n", ""), done.out
    assert not (second / ".haop" / "tls").exists()
    shutil.rmtree(second)


@pytest.mark.quick
def test_init_names_the_way_back_from_git_clean_only_in_a_git_repository(folder: Path, haop: Haop) -> None:
    (folder / "work" / ".git").mkdir(parents=True)
    inside, outside = (haop("init", place, "--runtime", "local") for place in ("work/shop", "shop"))
    assert "git clean -x deletes .env" in inside.err
    assert (outside.code, "git clean" in outside.err) == (0, False)
