"""Looking at a cluster writes nothing, and a part that cannot be seen hides no other."""

import errno
import json
from collections.abc import Iterator

import pytest

from haop.backup.feature import BackupFeature
from haop.core.cluster import Cluster, access
from haop.core.operations import status
from haop.core.project import load
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.errors import HaopError
from haop.model.health import Health
from tests import support
from tests.conftest import Haop


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime="local", parameters={"fsync": "on"})
        (folder / "backups").mkdir()
        with (made.project.root / "haop.toml").open("a") as config:
            config.write(f'\n[backup]\nrepository = "{folder / "backups"}"\naccept_same_disk = true\n')
        with support.running(Cluster.of(load(made.project.root))) as cluster:
            yield cluster


@pytest.mark.parametrize("command", ["status", "metrics", "doctor", "backup list"])
def test_looking_rewrites_no_file_of_a_service(shop: Cluster, haop: Haop, command: str) -> None:
    def stamps() -> dict[str, int]:
        return {str(path): path.stat().st_ctime_ns for path in shop.project.dot_haop.glob("local/*/secrets/passfile")}

    before = stamps()
    assert any("/backup/" in path for path in before)
    assert haop("-C", str(shop.project.root), *command.split()).out
    assert stamps() == before


@pytest.mark.parametrize(
    ("owner", "name", "error", "message"),
    [
        (BackupFeature, "findings", OSError(errno.ENOSPC, "No space"), "the backup feature could not be examined: No"),
        (access, "findings", ValueError("s3cret"), "the access of the roles could not be examined: a bug in haop"),
        (LocalRuntime, "state", HaopError("it hangs"), "the runtime could not be examined: it hangs"),
    ],
)
def test_a_part_that_fails_hides_no_other(shop, haop, monkeypatch, *, owner, name, error, message) -> None:
    def fail(*_):
        raise error

    monkeypatch.setattr(owner, name, fail)
    seen = status.observe(shop)
    assert seen.health is Health.DEGRADED
    assert seen.status.streams("db2")
    assert {each.code for each in seen.findings if each.severity != "info"} == {"not-examined"}
    assert any(each.message.startswith(message) for each in seen.findings)
    assert "s3cret" not in str(seen.findings)
    shown = haop("-C", str(shop.project.root), "doctor", "--json")
    outcomes = {check["code"]: check["outcome"] for check in json.loads(shown.out)["checks"]}
    assert (shown.code, outcomes["backup-failed"]) == (5, "not examined"), shown.out


def test_a_primary_whose_disk_refuses_writes_is_not_healthy(shop: Cluster) -> None:
    """PostgreSQL gives a read-only file system the same SQLSTATE."""
    support.run_shell_on_node(shop, "db1", 'mkdir -p "$PGDATA/base/pgsql_tmp"; chmod 500 "$PGDATA/base/pgsql_tmp"')
    try:
        seen = status.observe(shop)
    finally:
        support.run_shell_on_node(shop, "db1", 'chmod 700 "$PGDATA/base/pgsql_tmp"')
    assert seen.health is Health.DEGRADED
    assert seen.findings[0].message.startswith("db1 cannot write to its disk, so writes fail")
