"""Upgrades, returns and restores end with a working application, whatever has changed or failed meanwhile."""

import json
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.upgrade import major, rehearsal
from haop.upgrade.conversion import Target
from tests import support
from tests.addons.logical.support import LOGICAL
from tests.addons.pooler.support import pooler_table
from tests.guard.conftest import await_watching
from tests.hints import follow_hints
from tests.upgrade.support import current, haop, old_cluster, programs, sql, to, upgrade


@pytest.fixture(scope="module")
def shop(runtime):
    with support.folder() as folder:
        (repository := folder / "backups").mkdir()
        backup = f'[backup]\nrepository = "{repository}"\naccept_same_disk = true\ntimes = []\ntest_every = "0s"\n'
        tables = pooler_table(runtime) + backup
        with old_cluster(runtime, 16, guard=True, endpoint=True, parameters=LOGICAL, tables=tables) as cluster:
            haop(cluster, "backup")
            yield cluster


def findings(cluster, code):
    return {each["code"]: each for each in json.loads(haop(cluster, "status", "--json", code=code).stdout)["findings"]}


def append(path, text):
    path.write_text(f"{path.read_text()}\n{text}\n")


@contextmanager
def unmounted(cluster):
    """The repository's path leads to an empty folder of another file system."""
    repository = cluster.project.spec.sidecars["backup"].repository
    if subprocess.run(("mount", "-t", "tmpfs", "-o", "size=1m,mode=755", "tmpfs", repository), check=False).returncode:
        pytest.skip("this user may not mount")
    try:
        yield
        assert not [*Path(repository).iterdir()]
    finally:
        subprocess.run(("umount", "--lazy", repository), check=True)


def test_subscription_of_older_data_is_disabled_and_named(shop):
    """Its publisher need not answer."""
    subscription = "CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION all_rows"
    sql(shop, f"{subscription} WITH (connect = false)")
    sql(shop, "ALTER SUBSCRIPTION feed ENABLE")
    haop(shop, "restore-point", "earlier")
    assert "subscription feed" in haop(shop, "restore", "cluster", "--to-name", "earlier", "--yes", code=3).stdout
    assert sql(shop, "SELECT subenabled FROM pg_subscription") == [(False,)]
    haop(shop, "up", code=3)
    assert "subscription-disabled" in findings(shop, 3)
    assert "feed" in haop(shop, "acknowledge").stdout
    haop(shop, "status")
    sql(shop, "ALTER SUBSCRIPTION feed SET (slot_name = NONE)")
    sql(shop, "DROP SUBSCRIPTION feed")


def test_upgrade_outlasts_the_backup_disk_and_the_return_has_the_passwords_and_roles_of_today(shop, runtime):
    with unmounted(shop):
        assert "mount its disk" in haop(shop, "upgrade", *to(runtime, 17), "--yes", code=2).stderr
    plan = rehearsal.rehearse(current(shop), Target(programs(runtime, 17)), support.Quiet())
    with unmounted(shop):
        assert not major.upgrade(plan.conversion, support.Quiet(), update_extensions=True).assessment.refused_writes
        await_watching(new := current(shop))
        assert len(new.engine.observe().standbys) == 1
        haop(shop, "up", code=3)
        assert "mount its disk" in findings(shop, 3)["step-failed"]["hint"]
    assert follow_hints(shop.project.root) == ["up"]

    assert "restart-needed" not in haop(shop, "up", "--json").stdout
    env = shop.project.root / ".env"
    env.write_text(re.sub(r"(?m)^(\w+_PASSWORD)=.*", r"\1=new-\1", env.read_text()))
    append(env, "ROLE_WIKI_PASSWORD=of-the-wiki")
    append(shop.project.root / "haop.toml", '[[databases]]\nname = "wiki"\nowner = "wiki"')
    haop(shop, "up", "--yes")
    with support.replaced_text(env, env.read_text().replace("=new-POSTGRES", "=not-applied-POSTGRES")):
        assert upgrade(shop, "--back")["warnings"] == []
        assert findings(shop, 0)["not-applied"]["message"].endswith("not applied: POSTGRES_PASSWORD")
    assert sql(shop, "SELECT current_setting('server_version_num')::int / 10000", "wiki") == [(16,)]
    assert findings(shop, 0).keys() <= {"backup-disk", "guard-not-installed", "upgrade-data-kept", "disk-filling"}
