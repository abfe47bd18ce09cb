"""A primary that is killed under load rejoins by a rewind, although its last checkpoint is beyond wal_keep_size."""

import pytest

from haop.errors import HaopError
from haop.operations import rejoin
from tests import disks, support
from tests.postgres.checkpoints import SETTINGS, await_rows, write_segments, write_under_load


def ignore_event(*_):
    pass


def fail_over_under_load(shop):
    write_under_load(shop, "db1", "db2")
    support.cut_stream(shop, "db2")
    support.sql(shop, "db1", "INSERT INTO busy VALUES ('lost')")
    shop.runtime.kill("db1")
    support.promote_without_salvage(shop)
    write_segments(shop, "db2", 1)


@pytest.mark.core
def test_a_primary_killed_under_load_is_rewound(runtime, folder):
    with support.running(support.make_project(folder / "shop", runtime=runtime, parameters=SETTINGS)) as shop:
        fail_over_under_load(shop)
        assert rejoin.rejoin(shop, "db1", ignore_event).startswith("rewind: diverged at ")
        await_rows(shop, "db1", 7)
        assert support.run_shell_on_node(shop, "db1", 'find "$PGDATA/.." -maxdepth 1 -name "*.clone"') == ""


def test_segments_that_the_primary_removes_during_the_rewind_are_kept(runtime, folder):
    """Empty files simulate them: pg_rewind lists them, truncates its own copies, and fetches nothing."""
    with support.running(support.make_project(folder / "shop", runtime=runtime, parameters=SETTINGS)) as shop:
        support.sql(shop, "db2", "SELECT pg_create_physical_replication_slot('holds_all', true)")
        fail_over_under_load(shop)
        support.sql(shop, "db2", "CHECKPOINT")
        support.run_shell_on_node(shop, "db2", 'truncate --size=0 "$PGDATA"/pg_wal/00000001????????????????')
        assert rejoin.rejoin(shop, "db1", ignore_event).startswith("rewind: diverged at ")
        await_rows(shop, "db1", 7)


def test_a_full_disk_only_postpones_the_rewind(runtime, folder):
    if problem := disks.skip_reason():
        pytest.skip(problem)
    settings = {**SETTINGS, "wal_recycle": "off"}  # pg_rewind copies the primary's spare segments, too
    shop = support.make_project(folder / "shop", runtime=runtime, parameters=settings)
    with disks.small_disks(shop, ["db1"], folder), support.running(shop):
        fail_over_under_load(shop)
        disks.fill(shop, "db1")
        support.run_shell_on_node(
            shop, "db1", 'truncate --size=-64K "$PGDATA.filler"'
        )  # for the fence marker and the log
        with pytest.raises(HaopError, match="No space left on device"):
            rejoin.rejoin(shop, "db1", ignore_event)
        assert not shop.runtime.state("db1").needs_rebuild
        disks.remove_filler(shop, "db1")
        assert rejoin.rejoin(shop, "db1", ignore_event).startswith("rewind: diverged at ")
        await_rows(shop, "db1", 7)
