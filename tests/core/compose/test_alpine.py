"""Alpine images have musl, BusyBox, another user ID and no apt: they work on Compose, but not with Patroni."""

from functools import partial

import pytest

from haop.backup.choice import Target
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import answers, pooler_dsn, pooler_table
from tests.backup.support import (
    await_archived,
    recorded_recoveries,
    restored_rows,
    restored_table,
    take_backup,
    with_repository,
    write,
)
from tests.core.compose import stacks
from tests.core.compose.init_scripts import SCRIPTS, await_health, with_scripts


@pytest.fixture(scope="module")
def shop():
    with support.folder() as folder:

        def change(made):
            made = with_scripts(stacks.with_image(made, stacks.build_test_image("musl")), SCRIPTS)
            return stacks.append_toml(with_repository(made, folder / "backups"), pooler_table("compose"))

        with stacks.up_and_running(folder / "shop", change, postgres=17) as cluster:
            yield cluster


def succeeds(haop, cluster, *command):
    done = haop("-C", str(cluster.project.root), *command)
    assert done.code == 0, done.out + done.err
    return done.out


def test_nodes_and_pooler_are_healthy(shop):
    assert "linux-musl" in support.sql(shop, "db1", "SELECT version()")[0][0]
    await_health(shop, support.primary_of(shop), "healthy", "primary")
    await_health(shop, support.standby_of(shop), "healthy", "standby, streaming")
    wait_until(lambda: answers(pooler_dsn(shop)), deadline=30, waiting_for="the pooler")
    assert support.sql(shop, "db2", "SELECT count(*) FROM ran", database="shop") == [(3,)]


def test_former_primary_is_rewound_and_its_diverged_wal_is_kept(shop, haop):
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    support.sql(shop, old, "CREATE TABLE lost AS SELECT generate_series(1, 10000)")
    shop.runtime.kill(old)
    support.promote_without_salvage(shop)
    succeeds(haop, shop, "rejoin", old, "--yes")
    stacks.await_streaming(shop, new, old)
    assert "haop: rewind: diverged at" in stacks.log(shop, old)
    assert f"haop: WAL that only {old} has" in stacks.log(shop, old)


def test_a_failover_loses_no_row_and_the_pooler_follows(shop, haop):
    old, new = support.primary_of(shop), support.standby_of(shop)
    support.cut_stream(shop, new)
    support.sql(shop, old, "CREATE TABLE salvaged AS SELECT 42")
    shop.runtime.kill(old)
    succeeds(haop, shop, "failover", "--yes")
    succeeds(haop, shop, "rejoin", old, "--yes")
    assert support.sql(shop, old, "TABLE salvaged") == [(42,)]
    wait_until(lambda: answers(pooler_dsn(shop)), deadline=30, waiting_for="the pooler")


def test_backups_are_taken_verified_and_restored(shop, haop):
    write(shop, 1, 5)
    take_backup(shop)
    write(shop, 6, 10)
    take_backup(shop)
    succeeds(haop, shop, "restore-point", "good")
    write(shop, 11, 12)
    await_archived(shop)
    succeeds(haop, shop, "backup", "verify")
    assert restored_rows(shop, Target()) == {*range(1, 13)}
    haop("-C", str(shop.project.root), "restore", "cluster", "--to-name", "good", "--yes")
    assert support.sql(shop, support.standby_of(shop), "SELECT max(id) FROM ledger", database="shop") == [(10,)]


def test_table_is_restored_also_by_a_tar_that_cannot_leave_files_out(shop, haop, monkeypatch):
    """This image has Debian's build of BusyBox, which lacks `tar -X`."""
    sql = partial(support.sql, shop, support.primary_of(shop), database="shop")
    for table in ("wanted", "ballast"):
        sql(f"CREATE TABLE public.{table} AS SELECT generate_series(1, 20000) AS id")
    take_backup(shop)
    sql("DELETE FROM ballast; DELETE FROM wanted WHERE id > 9")
    succeeds(haop, shop, "restore-point", "few")
    recoveries = recorded_recoveries(monkeypatch)
    done, ids = restored_table(haop, shop, "wanted", "--to-name", "few")
    assert (ids, recoveries) == ({*range(1, 10)}, ["partial", "whole"]), done.err
    assert "damaged" not in done.err + succeeds(haop, shop, "backup", "list")


def test_move_is_refused_first_and_names_an_upgrade(shop, haop, folder):
    host = "--host=h1=unix:///var/run/docker.sock,127.0.0.1"
    done = haop("-C", str(shop.project.root), "move", str(folder / "new"), host, "--yes")
    assert (done.code, (folder / "new").exists()) == (2, False), done.err
    assert "haop upgrade --by-dump" in " ".join(done.err.split())


def test_patroni_is_refused_before_anything_is_built(folder, haop):
    made = support.make_project(folder / "shop", runtime="hosts", postgres=17)
    made = stacks.with_image(made, stacks.build_test_image("musl"))
    done = haop("-C", "shop", "up")
    assert (done.code, "Patroni cannot be added to the image haop-test-musl" in done.err) == (2, True), done.err
    assert stacks.leftovers(made.project.spec.name) == []
