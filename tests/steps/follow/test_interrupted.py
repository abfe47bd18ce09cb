"""After a kill at any step at most one cluster takes writes, and the hint leads out."""

import re
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from haop.model.lsn import Lsn
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.failure_points import fail, interrupt
from tests.steps.follow.pair import ONLY_OWN_COMMITS, pair_in

pytestmark = pytest.mark.timeout(1200)

SET_UP = [
    "before haop.core.state.records.pairing.write",
    "after haop.steps.follow.project_files.write",
    "after create containers",
    "after let .* admit",
    "before haop.core.engines.streaming.follower.wait_until",  # the clone has begun
    "before wait for db1 to stream",
]
HAND_OVER = [
    "after checkpoint on",
    "after stop and fence",
    "before promote db1",
    "after promote db1",
    "after haop.steps.follow.promotion._become_source",
    "before wait for every standby",
]


@pytest.fixture(scope="module")
def pair():
    with support.folder() as folder, pair_in(folder, parameters=ONLY_OWN_COMMITS) as made:
        yield made


def by_role(pair):
    """The source and the follower."""
    if not (pair.second.folder / "haop.toml").exists():
        pair.follow()
    return sorted((pair.first, pair.second), key=lambda machine: machine.cluster.project.spec.follows)


def follow_hint(machine):
    """The first hint that names a command, if there is one."""
    hints = [each["hint"] or "" for each in machine.status()["findings"] if each["severity"] != "info"]
    command = next((word for hint in hints for word in ("promote", "up") if f"haop {word}" in hint), None)
    machine.haop(command or "promote", "--yes")


@pytest.mark.parametrize(
    ("function", "result", "reason"),
    [
        ("haop.clients.docker.engine.architecture", "riscv64", "has the architecture riscv64"),
        ("shutil.disk_usage", SimpleNamespace(free=2**20), "the clone needs"),
    ],
)
def test_unfit_machine_is_refused_before_anything_is_written(pair, haop, folder, *, function, result, reason):
    with patch(function, return_value=result):
        done = haop(*pair.command)
    assert (done.code, reason in done.err, [*folder.iterdir()]) == (2, True, []), done.err


def test_set_up_goes_on_after_each_kill(pair):
    for point in SET_UP:
        interrupt(("-C", pair.second.folder, *pair.command), point)
        pair.first.write(point)
        assert not ((pair.second.folder / "haop.toml").exists() and pair.second.takes_writes)
    pair.follow()
    pair.second.await_notes({"first", *SET_UP})
    pair.second.haop("down")  # the next test promotes it without the containers of its other nodes
    pair.second.haop("up")
    assert pair.second.haop("psql", "-XAtc", "SELECT pg_is_in_recovery()") == "t"


def test_hand_over_goes_on_after_each_kill(pair):
    source, follower = by_role(pair)
    source.write("before the kills")
    expected = source.notes()
    for point in HAND_OVER:
        interrupt(("-C", follower.folder, "promote", "--yes"), point)
        assert not (source.takes_writes and follower.takes_writes)
    follow_hint(follower)
    assert (source.takes_writes, follower.notes()) == (False, expected)
    follower.write("after the kills")
    source.await_notes(follower.notes())
    for machine in (source, follower):
        machine.await_finding(None)


def test_follower_takes_the_writes_after_an_error_while_the_source_is_fenced(pair):
    source, follower = by_role(pair)
    source.write("before the error")
    expected = source.notes()
    fail(("-C", follower.folder, "promote", "--yes"), "after stop and fence")
    assert (source.takes_writes, follower.takes_writes) == (False, True)
    follow_hint(follower)
    assert follower.notes() == expected
    for machine in (source, follower):
        machine.await_finding(None)


def test_follower_behind_nat_streams_and_its_hand_over_is_refused_before_writes_stop(pair):
    source, follower = by_role(pair)
    config = source.folder / "haop.toml"
    before = config.read_text()
    config.write_text(re.sub(r"(?m)^peer = .*", "", before))
    source.haop("up", "--yes")
    follower.await_finding(None)
    assert "cannot reach this machine" in follower.transcript("promote", "--yes", code=2).stderr
    source.write("without a way back")
    follower.await_notes(source.notes())
    config.write_text(before)
    source.haop("up", "--yes")
    follower.await_notes(source.notes())


def test_source_takes_the_writes_back_after_a_lasting_error(pair):
    source, follower = by_role(pair)
    expected = source.notes()
    last = fail(("-C", follower.folder, "promote", "--yes"), "after stop and fence", lasting=True)
    assert re.fullmatch(r"the database is down .*: haop promote; or take the writes back on .*: haop promote", last)
    assert (source.takes_writes, follower.takes_writes) == (False, False)
    assert "take the writes back here: haop promote" in source.await_finding("source-no-primary")["hint"]
    source.power_off()
    source.boot()
    assert source.try_haop("up", "--yes").returncode == 2
    assert not source.takes_writes
    stacks.docker("start", source.container("link"), source.container("guard"))
    source.haop("promote", "--yes")
    source.write("taken back")
    follower.await_notes(expected | {"taken back"})
    assert not follower.takes_writes


def test_running_source_is_fenced_at_the_first_contact(pair):
    """The operator has said that it is off, but only the network was; and its guard is stopped."""
    source, follower = by_role(pair)
    source.haop("guard", "stop")
    source.write("on both machines")
    follower.await_notes(source.notes())  # and so every earlier commit
    stacks.docker("stop", source.container("link"))
    source.write("only on the old source")
    # A server usually has a spare segment after the end of its WAL, which must not hide the commit.
    ((spare,),) = support.sql(source.cluster, "db1", f"SELECT pg_walfile_name(pg_current_wal_lsn() + {2**24})")
    support.run_shell_on_node(source.cluster, "db1", f'truncate --size=16M "$PGDATA/pg_wal/{spare}"')
    follower.haop("promote", "--accept-loss", answer="y", code=3)
    stacks.docker("start", source.container("link"))
    source.await_finding("superseded")
    wait_until(lambda: not source.takes_writes, deadline=10, waiting_for="the fence")
    assert "has 1 commit that" in source.transcript("follow", "--yes").stderr
    source.await_notes(follower.notes())


def test_loss_is_reported_although_its_first_wal_was_removed(pair):
    source, follower = by_role(pair)
    for machine in (source, follower):
        machine.haop("acknowledge")
    stacks.docker("stop", source.container("link"))
    cluster = source.cluster
    ((segment,),) = support.sql(cluster, "db1", "SELECT pg_walfile_name(pg_current_wal_insert_lsn() + 1)")
    support.sql(cluster, "db1", "ALTER SYSTEM SET max_slot_wal_keep_size = '32MB'")
    support.sql(cluster, "db1", "ALTER SYSTEM SET wal_keep_size = 0")
    support.sql(cluster, "db1", "SELECT pg_reload_conf()")
    for number in range(6):
        source.write(f"recycled {number}")
        ((end,),) = support.sql(cluster, "db1", "SELECT pg_switch_wal()::text")
        cluster.engine.await_replay(Lsn.parse(end))
        support.sql(cluster, "db1", "CHECKPOINT")
    assert (segment,) not in support.sql(cluster, "db1", "SELECT name FROM pg_ls_waldir()")
    source.power_off()
    follower.haop("promote", "--accept-loss", answer="y", code=3)
    source.boot()
    stacks.docker("start", source.container("link"))
    source.await_finding("superseded")
    assert "an unknown number of commits" in source.transcript("follow", "--yes").stderr
    assert "an unknown number of commits" in follower.await_finding("commits-lost")["message"]
    source.await_notes(follower.notes())


def test_follower_of_an_emptied_source_keeps_the_only_copy(folder):
    with pair_in(folder) as pair:
        pair.follow()
        name = pair.first.cluster.project.spec.name
        stacks.docker("rm", "--force", *(pair.first.container(each) for each in ("guard", "db1", "db2")))
        for volume in ("db1", "db2", "cluster"):
            stacks.docker(
                "run", "--rm", f"--volume={name}_{volume}:/v", "postgres:18", "find", "/v", "-mindepth", "1", "-delete"
            )
        pair.first.try_haop("up", "--yes")
        assert "promote --accept-loss" in pair.second.await_finding("follower-broken")["hint"]
        pair.second.haop("follow", "--yes", code=2)
        pair.second.haop("promote", "--accept-loss", "--yes", code=3)
        assert (pair.second.notes(), pair.first.takes_writes) == ({"first"}, False)
        assert "haop follow ssh://" in pair.first.transcript("follow", "--yes", code=2).stderr
        pair.first.try_haop("follow", f"ssh://{pair.gateway}{pair.second.folder}", answer="y")
        pair.first.await_notes({"first"})
        assert "an unknown number of commits" in pair.second.await_finding("commits-lost")["message"]
