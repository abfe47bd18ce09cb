"""What happens on the first machine reaches the follower, or is a finding with one command; and never the reverse."""

import json
import re
import shlex
import sys
from dataclasses import replace

import pytest

from haop.core.project import guard_hold, load, toml_text
from haop.model.settings import FOLLOWER
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import await_archived, with_repository
from tests.core.compose import stacks
from tests.core.postgres.damage import PAGE, ROWS, change_files, file_of, overwrite
from tests.diagnostics.machine import listed_alone
from tests.steps.follow.pair import pair_in

pytestmark = pytest.mark.timeout(900)
BACKUP = "times = []\naccept_same_disk = true"


@pytest.fixture(scope="module")
def pair():
    with support.folder() as folder:
        options = {"parameters": {"max_slot_wal_keep_size": "128MB"}}
        with pair_in(folder, lambda cluster: with_repository(cluster, folder / "backups", BACKUP), **options) as made:
            made.first.haop("backup")
            made.follow()
            yield made


def mend(machine, code):
    """Type the command that the finding names."""
    machine.haop(*shlex.split(machine.await_finding(code)["hint"].rpartition("haop ")[2]), "--yes")


def assert_follows(pair, note):
    pair.first.write(note)
    pair.second.await_notes(pair.first.notes())
    for machine in (pair.first, pair.second):
        machine.await_finding(None)


def slots(machine):
    cluster, query = machine.cluster, f"SELECT wal_status FROM pg_replication_slots WHERE slot_name = '{FOLLOWER}'"
    return [status for node in stacks.nodes(cluster) for (status,) in support.sql(cluster, node, query)]


def test_list_tells_the_follower_from_its_source(pair):
    assert_follows(pair, "listed")
    source, follower = (listed_alone(each.cluster.project.root) for each in (pair.first, pair.second))
    assert (source.step, source.health, source.restorable.here.reach) == ("cluster", "healthy", "point in time")
    assert (follower.step, follower.health, follower.needs_up) == ("follower", "healthy", False)


def test_drill_reads_every_row_and_doctor_shows_it_on_both_machines(pair):
    before = stacks.start_times(pair.first.cluster), stacks.start_times(pair.second.cluster)
    pair.follow()  # a repetition restarts nothing either
    proof = json.loads(pair.second.haop("drill", "follower", "--json"))
    assert (proof["passed"], proof["rows"] >= len(pair.first.notes())) == (True, True)
    assert (stacks.start_times(pair.first.cluster), stacks.start_times(pair.second.cluster)) == before
    assert "haop-drill-" not in stacks.docker("volume", "ls")
    assert_follows(pair, "after the drill")
    for machine in (pair.first, pair.second):
        report = json.loads(machine.attempt(sys.executable, "-m", "haop", "doctor", "--json").stdout)
        found = [each for check in report["checks"] for each in check["findings"] if each["severity"] != "info"]
        assert (found, bool(report["protection"]["lost_machine"]["proved_at"])) == ([], True)
        assert "haop_follower_lag_seconds" in machine.haop("metrics")


def test_follower_that_hangs_delays_no_switchover_and_misses_no_commit(pair):
    stacks.docker("pause", pair.second.container("link"))
    try:
        pair.first.write("before the switchover")
        pair.first.haop("switchover", "--yes")
        pair.first.write("after the switchover")
        pair.first.await_finding("follower-silent")
    finally:
        stacks.docker("unpause", pair.second.container("link"))
    assert_follows(pair, "after the hang")


def test_up_keeps_the_relation_if_haop_toml_has_lost_its_table(pair):
    for machine in (pair.first, pair.second):
        config = machine.folder / "haop.toml"
        without = toml_text.without_table(config.read_text(), "follow")
        with support.replaced_text(config, without):
            machine.haop("up", "--yes")
            hints = [each["hint"] for each in machine.status()["findings"] if each["code"] == "folder-overruled"]
            assert [each.rpartition("; ")[2] for each in hints] == ["only haop follow --stop ends the pairing"]
            assert (load(machine.folder).spec.has_link, config.read_text()) == (True, without)
        assert (pair.first.takes_writes, pair.second.takes_writes) == (True, False)
        assert_follows(pair, f"without the table on the {machine.folder.name}")


def test_new_passwords_and_settings_need_one_command(pair):
    project = pair.first.cluster.project
    env = project.root / ".env"
    env.write_text(re.sub(r"(?m)^((?:POSTGRES|REPLICATION|DATABASE)_PASSWORD)=.*", r"\1=new-\1", env.read_text()))
    text = toml_text.with_key(project.config, "postgres.parameters", "max_locks_per_transaction", "300")
    (project.root / "haop.toml").write_text(text)
    pair.first.haop("up", "--yes")
    mend(pair.second, "follower-outdated")
    assert pair.second.cluster.secrets.database_password == "new-DATABASE_PASSWORD"
    assert support.sql(pair.second.cluster, "db1", "SHOW max_locks_per_transaction") == [("300",)]
    assert_follows(pair, "with new passwords")


def test_follower_that_is_off_blocks_no_start_costs_bounded_disk_and_is_rebuilt(pair):
    pair.second.power_off()
    pair.first.power_off()
    pair.first.boot()
    wait_until(lambda: pair.first.takes_writes, deadline=60, waiting_for="the source")
    wait_until(lambda: pair.first.cluster.engine.observe().standbys, deadline=60, waiting_for="its standby")
    await_archived(pair.first.cluster)
    cluster = pair.first.cluster
    for number in range(4):
        for _ in range(8):
            pair.first.write(f"while it is off {number}")
            support.sql(cluster, support.primary_of(cluster), "SELECT pg_switch_wal()")
        pair.first.haop("restore-point", f"archived-{number}")
        support.sql(cluster, support.primary_of(cluster), "CHECKPOINT")
    status = f"SELECT wal_status FROM pg_replication_slots WHERE slot_name = '{FOLLOWER}'"
    assert support.sql(cluster, support.primary_of(cluster), status) == [("lost",)]
    pair.second.boot()
    assert "so far behind" in pair.second.await_finding("follower-broken")["message"]
    mend(pair.second, "follower-broken")
    assert_follows(pair, "after the rebuild")


def test_follower_keeps_its_data_after_a_restore_of_the_source(pair):
    pair.first.haop("backup")
    pair.first.haop("restore-point", "good")
    assert_follows(pair, "a mistake")
    name = pair.first.cluster.project.spec.name
    assert (
        "the follower" in pair.first.transcript("restore", "cluster", "--to-name", "good", answer=name, code=3).stderr
    )
    assert "a mistake" not in pair.first.notes()
    assert "after a restore" in pair.second.await_finding("follower-broken")["message"]
    assert "a mistake" in pair.second.notes()
    mend(pair.second, "follower-broken")
    assert_follows(pair, "after the restore")


def test_no_clone_replaces_the_only_good_copy_of_a_table(pair):
    source, follower = pair.first.cluster, pair.second.cluster
    primary = support.primary_of(source)

    def refusal(*command):
        return " ".join(pair.second.transcript(*command, "--yes", code=2).stderr.split())

    def damage_source(script):
        with guard_hold.hold(source.project, "up"):
            change_files(source, {primary: [script]})

    def count_on_follower():
        return support.sql(follower, "db1", "SELECT count(*) FROM orders", database="shop")

    support.sql(source, primary, f"CREATE TABLE orders AS {ROWS}", database="shop")
    assert_follows(pair, "before the damage")
    with support.connect(source, primary, replace(source.accounts.admin, database="shop")) as migration:
        migration.execute("BEGIN; LOCK TABLE orders IN EXCLUSIVE MODE")
        assert "public.orders of shop was not read on the source" in refusal("rebuild", "db1")

    file = file_of(source, "orders")
    damage_source(f'dd if=/dev/zero of="$PGDATA/{file}" bs=8192 seek=3 count=1 conv=notrunc 2>&1')
    assert_follows(pair, "with a page of zeros")
    assert "db1 has more rows in public.orders of shop than the source" in refusal("rebuild", "db1")
    assert count_on_follower() == [(1000,)]

    damage_source(overwrite(file, *PAGE))
    assert_follows(pair, "with a damaged page")
    printed = refusal("rebuild", "db1")
    assert "the source cannot read public.orders of shop, and db1 has the only good copy" in printed
    assert ("COPY public.orders TO STDOUT" in printed, "haop rebuild db1 --accept-loss" in printed) == (True, True)
    assert count_on_follower() == [(1000,)]

    follower.runtime.data.fence("db1", damaged=True)  # as a former source that cannot be rewound
    assert "db1 may have the only good copy" in refusal("follow")
    pair.second.haop("follow", "--accept-loss", "--yes")
    support.sql(source, support.primary_of(source), "DROP TABLE orders", database="shop")
    assert_follows(pair, "after the accepted loss")


def end_relation(pair, machine):
    machine.haop("follow", "--stop", "--yes")
    pair.second.await_finding("follower-ended")
    wait_until(lambda: not slots(pair.first), deadline=30, waiting_for="the slots to be dropped")
    pair.first.await_finding(None)
    assert pair.second.notes() == pair.first.notes()


def test_one_command_ends_the_relation(pair):
    """Last: the relation stays ended."""
    end_relation(pair, pair.second)
    pair.follow()
    assert_follows(pair, "followed again")
    end_relation(pair, pair.first)
