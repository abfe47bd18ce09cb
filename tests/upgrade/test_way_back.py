"""The way back is there when it is needed, or is refused while the cluster still serves."""

import pytest

from haop.errors import HaopError
from haop.upgrade import major, record, rehearsal
from haop.upgrade.conversion import Target
from tests import support
from tests.upgrade.support import assert_contents, current, fill, haop, old_cluster, programs, sql, to, upgrade


@pytest.fixture(scope="module")
def shared(runtime):
    with old_cluster(runtime, 16) as cluster:
        fill(cluster, tables=1)
        yield cluster


@pytest.fixture
def shop(shared):
    yield shared
    if record.read(shared.project):
        upgrade(shared, "--back")
        upgrade(shared, "--finish")
    assert_contents(shared, 16)


def assert_refused_while_serving(cluster, reason, *arguments):
    before = sql(cluster, "SELECT pg_postmaster_start_time()")
    assert reason in " ".join(haop(cluster, "upgrade", *arguments, "--yes", code=2).stderr.split())
    assert sql(cluster, "SELECT pg_postmaster_start_time()") == before


def test_edited_stack_is_refused_before_a_node_stops(shop, runtime):
    file = shop.project.stack / "postgresql.conf"
    for arguments in (to(runtime, 17), ("--back",)):
        text = file.read_text()
        file.write_text(f"{text}# mine\n")
        try:
            assert_refused_while_serving(shop, "was edited by hand", *arguments)
        finally:
            file.write_text(text)
        upgrade(shop, *arguments)
    upgrade(shop, "--finish")


def test_return_needs_the_old_data_but_no_healthy_database(shop, runtime):
    upgrade(shop, *to(runtime, 17))
    support.run_shell_on_node(current(shop), "db1", 'cd "$PGDATA/.." && mv postgres-16 elsewhere')
    assert_refused_while_serving(shop, "db1 no longer has the data of PostgreSQL 16", "--back")
    support.run_shell_on_node(current(shop), "db1", 'cd "$PGDATA/.." && mv elsewhere postgres-16')

    sql(shop, "UPDATE pg_database SET datcollate = 'no such locale' WHERE datname = 'other one'")
    assert "this loses every write since" in haop(shop, "upgrade", "--back", code=2).stderr


def test_failed_upgrade_keeps_wal_that_was_not_collected(shop, runtime):
    support.run_shell_on_node(shop, "db2", 'mkdir -p "$PGDATA.discarded" && echo kept >"$PGDATA.discarded/.note"')
    haop(shop, "upgrade", *to(runtime, 17), "--yes", code=1, interrupt=("fail", "stop the standbys"))
    assert support.run_shell_on_node(shop, "db2", 'cat "$PGDATA.discarded/.note"') == "kept\n"


def test_primary_that_dies_in_its_shutdown_is_started_again(shop, runtime, monkeypatch):
    old = current(shop)
    plan = rehearsal.rehearse(old, Target(programs(runtime, 17)), support.Quiet())
    monkeypatch.setattr(old.engine, "stop", old.runtime.kill)
    with pytest.raises(HaopError, match="the primary has not shut down cleanly"):
        major.upgrade(plan.conversion, support.Quiet(), update_extensions=False)
    assert not record.read(shop.project)
    sql(shop, "INSERT INTO public.sessions SELECT generate_series(1, 1000)")  # the crash has emptied it
