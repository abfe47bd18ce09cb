"""A crashed primary whose WAL the new one has: it follows without pg_rewind, and nothing grows with the failovers."""

import re

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover, rejoin
from haop.core.operations.up import up
from haop.errors import HaopError
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import with_repository
from tests.core.postgres.checkpoints import SETTINGS, await_rows, write_segments, write_under_load

DIGEST = "SELECT count(*), sum(hashtext(t::text)) FROM {} AS t"
CONTROL = "SELECT checkpoint_lsn, timeline_id FROM pg_control_checkpoint()"


def ignore_event(*_):
    pass


@pytest.fixture
def shop(shared):
    yield shared
    assert up(shared, support.Quiet()).health is Health.HEALTHY


@pytest.fixture
def fresh(runtime, folder):
    with support.running(support.make_project(folder / "shop", runtime=runtime, parameters=SETTINGS)) as cluster:
        yield cluster


def crash(shop):
    """Kill the primary and fail over; returns the old primary and the new one."""
    old = support.primary_of(shop)
    shop.runtime.kill(old)
    done = failover.execute(shop, None, ignore_event)
    assert done.complete
    return old, done.node


def await_same(shop, table, primary, standby):
    ((end,),) = support.sql(shop, primary, "SELECT pg_current_wal_flush_lsn()::text")
    replayed = f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'"
    wait_until(lambda: support.sql(shop, standby, replayed), deadline=60, waiting_for=f"{standby} to replay")
    assert support.sql(shop, standby, DIGEST.format(table)) == support.sql(shop, primary, DIGEST.format(table))


def test_primary_killed_in_a_checkpoint_follows_without_rewind(fresh):
    """Twice: the second primary is killed before its first checkpoint has ended."""
    write_under_load(fresh, "db1", "db2")
    for rows in (7, 9):
        support.sql(fresh, support.primary_of(fresh), "INSERT INTO busy VALUES ('last')")
        old, new = crash(fresh)
        write_segments(fresh, new, 1)
        assert "nothing to rewind" in rejoin.rejoin(fresh, old, ignore_event)
        await_rows(fresh, old, rows + 1)
        assert support.sql(fresh, new, CONTROL)[0][1] == 1, "no checkpoint was forced on the primary"
    assert not (fresh.project.dot_haop / "salvage").exists()


def test_wal_that_is_damaged_before_the_fork_needs_a_rebuild(fresh):
    """Recovery would end there, with later changes in the pages."""
    support.sql(fresh, "db1", "CREATE TABLE busy (pad text)")
    support.sql(fresh, "db1", "CHECKPOINT")
    write_segments(fresh, "db1", 1)
    support.sql(fresh, "db1", "INSERT INTO busy VALUES ('damaged')")
    ((damaged,),) = support.sql(fresh, "db1", "SELECT pg_walfile_name(pg_switch_wal())")
    support.sql(fresh, "db1", "INSERT INTO busy VALUES ('last')")
    await_rows(fresh, "db2", 3)
    crash(fresh)
    support.run_shell_on_node(fresh, "db1", f'dd if=/dev/zero of="$PGDATA/pg_wal/{damaged}" count=16 conv=notrunc')
    with pytest.raises(HaopError, match="its WAL is damaged or missing from"):
        rejoin.rejoin(fresh, "db1", ignore_event)
    assert fresh.runtime.state("db1").needs_rebuild
    log = [line.message for line in fresh.runtime.logs(["db1"])]
    assert any(re.match(r"haop: pg_rewind is needed: the replay .* did not reach .* \(.+\)", line) for line in log)


def test_node_that_is_killed_between_replay_and_rewind_is_still_rewound(shop, folder):
    """After the replay its control file is that of a standby which can follow, but it has a file that its WAL lacks."""
    support.sql(shop, support.primary_of(shop), "CHECKPOINT")
    old, new = crash(shop)
    support.sql(shop, new, "CREATE TABLE reused AS SELECT 1 AS n")
    ((file,),) = support.sql(shop, new, "SELECT pg_relation_filepath('reused')")
    support.run_shell_on_node(shop, old, f'head -c 81920 /dev/zero >"$PGDATA/{file}"')
    runtime = support.local(Cluster.of(shop.project))
    real, dying = runtime._bindir, folder / "bin"
    dying.mkdir()
    for program in real.iterdir():
        (dying / program.name).symlink_to(program)
    (dying / "postgres").unlink()
    kill = "kill -9 0"  # the node script's process group
    (dying / "postgres").write_text(f'#!/bin/sh\n[ "$1" != --single ] || {kill}\nexec {real}/postgres "$@"\n')
    (dying / "postgres").chmod(0o755)
    vars(runtime)["_bindir"] = dying
    runtime.data.readmit(old)
    runtime.start(shop.engine.services()[old])
    wait_until(lambda: not runtime.data.rejoining(old), deadline=60, waiting_for="the node script to end")
    assert any("pg_rewind is needed: a data file" in line.message for line in shop.runtime.logs([old]))
    assert "in archive recovery" in support.run_shell_on_node(shop, old, 'LC_ALL=C pg_controldata -D "$PGDATA"')
    assert rejoin.rejoin(shop, old, ignore_event).startswith("rewind: ")
    await_same(shop, "reused", new, old)
    assert support.sql(shop, old, "SELECT pg_relation_size('reused')") == [(8192,)]


def test_archive_that_was_down_for_many_failovers_gets_every_timeline(runtime, folder):
    """Its slot is on none of the new primaries, so nothing there shows that a receiver is away."""
    made = with_repository(support.make_project(folder / "shop", runtime=runtime), folder / "repository")
    with support.running(made) as shop:
        shop.runtime.stop("backup")
        for _ in range(7):
            old, _ = crash(shop)
            rejoin.rejoin(shop, old, ignore_event)
        shop.runtime.start(shop.sidecar("backup"))

        def timelines():
            return {int(file.name[:8], 16) for file in (folder / "repository/wal").glob("[0-9A-F]" * 24 + "*")}

        wait_until(lambda: 8 in timelines(), deadline=60, waiting_for="the archive to catch up")
        assert timelines() == {*range(1, 9)}
