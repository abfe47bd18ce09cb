"""A primary that is killed under load rejoins by a rewind, although its last checkpoint is beyond wal_keep_size."""

from haop.core.operations import rejoin
from tests import support
from tests.core.postgres.checkpoints import SETTINGS, await_rows, write_segments, write_under_load


def ignore_event(*_):
    pass


def fail_over_under_load(shop):
    write_under_load(shop, "db1", "db2")
    support.cut_stream(shop, "db2")
    support.sql(shop, "db1", "INSERT INTO busy VALUES ('lost')")
    shop.runtime.kill("db1")
    support.promote_without_salvage(shop)
    write_segments(shop, "db2", 1)


def test_segments_that_the_primary_removes_during_the_rewind_are_kept(runtime, folder):
    """Empty files simulate them: pg_rewind lists them, truncates its own copies, and fetches nothing."""
    with support.running(support.make_project(folder / "shop", runtime=runtime, parameters=SETTINGS)) as shop:
        support.sql(shop, "db2", "SELECT pg_create_physical_replication_slot('holds_all', true)")
        fail_over_under_load(shop)
        support.sql(shop, "db2", "CHECKPOINT")
        support.run_shell_on_node(shop, "db2", 'truncate --size=0 "$PGDATA"/pg_wal/00000001????????????????')
        assert rejoin.rejoin(shop, "db1", ignore_event).startswith("rewind: diverged at ")
        await_rows(shop, "db1", 7)
