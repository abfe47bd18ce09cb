"""ALTER SYSTEM on the primary of any cluster."""

import json

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load
from haop.model.config import secret_settings
from haop.system.waiting import wait_until
from tests import support

ALTERED = "SELECT name FROM pg_file_settings WHERE sourcefile LIKE '%auto.conf' AND name ~ 'work_mem|shop|archive'"


@pytest.fixture(scope="module")
def shop(runtime):
    with support.folder() as folder, support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster:
        yield cluster


def notes(haop, shop):
    done = haop("-C", str(shop.project.root), "status", "--json")
    assert done.code == 0, done
    findings = json.loads(done.out)["findings"]
    return [f"{note['message']}; {note['hint']}" for note in findings if note["code"] == "settings-altered"]


@pytest.mark.runtimes("local", "hosts")
def test_settings_are_named_and_carried(haop, shop):
    primary, root = support.primary_of(shop), str(shop.project.root)
    support.sql(shop, primary, "ALTER SYSTEM SET work_mem = '9MB'")
    support.sql(shop, primary, "ALTER SYSTEM SET archive_command = 'upload --password hunter2 ''%p'''")
    (note,) = notes(haop, shop)
    assert "archive_command changed, work_mem = 9MB; to keep them: haop up --carry-edits" in note
    assert (haop("-C", root, "up").code, notes(haop, shop)) == (0, [note])

    assert (done := haop("-C", root, "up", "--yes")).code == 0, done
    assert support.sql(shop, support.standby_of(shop), "SHOW work_mem") == [("9MB",)]
    assert "hunter2" not in (shop.project.root / "haop.toml").read_text()

    done = haop("-C", root, "up", "--carry-edits")
    assert (done.code, notes(haop, shop)) == (0, []), done
    assert "hunter2" not in done.out + done.err + haop("-C", root, "events").out
    carried = Cluster.of(load(shop.project.root))
    parameters = secret_settings.resolved(carried.project.spec.parameters, carried.secrets.values)
    assert parameters["archive_command"] == "upload --password hunter2 '%p'"
    for node in ("db1", "db2"):
        assert (support.sql(shop, node, "SHOW work_mem"), support.sql(shop, node, ALTERED)) == ([("9MB",)], [])


def test_standby_with_a_lower_limit_degrades_the_cluster_until_haop_up(haop, shop):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, primary, "ALTER SYSTEM SET max_prepared_transactions = 5")
    shop.runtime.stop(primary)
    shop.runtime.start(shop.services()[primary])

    def is_blocked():
        return ("replay-blocked", standby) in {(each.code, each.node) for each in status.observe(shop).findings}

    wait_until(is_blocked, deadline=60, waiting_for="replay to pause")
    assert haop("-C", str(shop.project.root), "status").code == 3
    assert (done := haop("-C", str(shop.project.root), "up")).code == 0, done
    assert support.sql(shop, standby, "SHOW max_prepared_transactions") == [("5",)]
    assert ((done := haop("-C", str(shop.project.root), "up", "--yes")).code, "restart" in done.err) == (0, False), done
