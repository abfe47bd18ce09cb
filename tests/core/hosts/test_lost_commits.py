"""Under Patroni the WAL that a node discards is kept, and its acknowledged commits are reported as lost."""

import json
import re
import shutil
from dataclasses import replace
from functools import partial

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.core.engines.patroni import survey
from haop.core.operations import salvage, status
from haop.core.project import load, toml_text
from haop.system.waiting import wait_until
from tests import support
from tests.findings import assert_outcome, problems
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import monitored

pytestmark = pytest.mark.timeout(600)

COMMIT = "INSERT INTO t VALUES (1)"


@pytest.fixture(scope="module")
def receiver():
    with Receiver("127.0.0.1").running() as running:
        yield running


@pytest.fixture(scope="module")
def shop(receiver):
    # An automatic ANALYZE is a commit, too.
    with monitored(receiver, runtime="hosts", table="notify", nodes=3, parameters={"autovacuum": "off"}) as cluster:
        support.sql(cluster, support.primary_of(cluster), "CREATE TABLE t (n int)")
        yield cluster


@pytest.fixture(autouse=True)
def _healthy_before(haop, shop):
    command(haop, shop, "acknowledge")
    assert_outcome(command(haop, shop, "up", "--yes"), shop, set())
    salvage.remove(shop.project, salvage.list_folders(shop.project))
    yield
    support.print_logs(shop)


def command(haop, shop, *arguments):
    return haop("-C", str(shop.project.root), *arguments)


def until(condition, what):
    return wait_until(condition, deadline=120, pause=0.3, waiting_for=what)


def names(shop):
    """The primary, then the standbys."""
    primary = support.primary_of(shop)
    return primary, *(node.name for node in shop.project.spec.nodes if node.name != primary)


def withhold_wal(shop, *standbys):
    """Freeze their WAL senders: Patroni goes on taking them for candidates."""
    primary = support.primary_of(shop)
    for name, pid in support.sql(shop, primary, "SELECT application_name, pid FROM pg_stat_replication"):
        if name in standbys:
            shop.runtime.containers(primary).execute(primary, "sh", "-c", f"kill -STOP {pid}")


def fail_over(shop, *killed):
    for name in killed:
        shop.runtime.kill(name)
    until(lambda: shop.engine.observe().primary, "the promotion")


def start(shop, name):
    """As Docker does after a reboot, without haop."""
    shop.runtime.start(shop.services()[name])
    shop.engine.await_streaming(frozenset({name}), 120, hurry=True)


def lost(shop):
    return [each.message for each in problems(shop) if each.code == "commits-lost"]


def kept(haop, shop):
    return json.loads(command(haop, shop, "salvage", "list", "--json").out)["kept"]


def codes(shop):
    return {each.code: each for each in status.observe(shop).findings}


def test_rewound_commits_are_kept_and_reported_until_any_operator_acknowledges(haop, shop, receiver, folder):
    old, *standbys = names(shop)
    other = Cluster.of(
        load(shutil.copytree(shop.project.root, folder / "other", ignore=shutil.ignore_patterns("*.sock")))
    )
    assert haop("-C", str(other.project.root), "join", "--take-over").code == 0
    withhold_wal(shop, *standbys)
    support.sql(shop, old, COMMIT)
    fail_over(shop, old)
    start(shop, old)
    (message,) = lost(shop)
    assert f"of WAL of {old}" in message
    assert lost(other) == [message]
    until(lambda: any("acknowledged writes are lost" in str(each) for each in receiver.messages), "the alert")
    (wal,) = kept(haop, shop)
    assert f".haop/salvage/{wal['name']}" in message
    assert any((shop.project.dot_haop / "salvage" / wal["name"]).glob("0*"))
    (message,) = lost(shop)
    assert message.endswith(f".haop/salvage/{wal['name']}"), "this operator has fetched the WAL"
    assert command(haop, shop, "down").code == 0
    assert lost(shop) == [message]
    assert_outcome(command(haop, shop, "up"), shop, {"commits-lost"})
    assert command(haop, other, "acknowledge").code == 0
    assert lost(shop) == []


def test_rebuild_keeps_the_wal_of_a_node_that_cannot_be_rewound(haop, shop):
    old, *standbys = names(shop)
    withhold_wal(shop, *standbys)
    support.sql(shop, old, COMMIT)
    support.run_shell_on_node(
        shop, old, 'mkdir -p "$PGDATA.discarded"; touch "$PGDATA.discarded/.making"'
    )  # in the way
    fail_over(shop, old)
    shop.runtime.start(shop.services()[old])
    until(lambda: any("so it is not rewound" in line.message for line in shop.runtime.logs([old])), "the refusal")
    support.run_shell_on_node(shop, old, 'rm "$PGDATA.discarded/.making"')
    done = command(haop, shop, "rebuild", old, "--yes")
    assert (done.code, f"WAL that only {old} had" in done.out, len(lost(shop))) == (0, True, 1)
    assert [wal.node for wal in salvage.list_folders(shop.project)] == [old]


def test_a_former_primary_without_its_data_may_have_lost_commits_but_a_standby_has_not(haop, shop):
    def start_blank(name):
        support.run_shell_on_node(shop, name, 'rm -rf "$PGDATA"')
        start(shop, name)

    former, primary, _ = names(shop)
    assert command(haop, shop, "switchover", "--to", primary, "--yes").code == 0
    until(lambda: f"losses/primary/{former}" not in survey.read(shop.engine).keys, "its callback")
    shop.runtime.kill(former)
    start_blank(former)
    assert lost(shop) == []
    fail_over(shop, primary)
    start_blank(primary)
    (message,) = lost(shop)
    assert f"may be lost: the commits in the WAL of {primary}" in message


def test_a_lag_prevents_the_failover_and_the_accepted_loss_is_reported_once(haop, shop, receiver):
    old, *standbys = names(shop)
    withhold_wal(shop, *standbys)
    support.sql(shop, old, "INSERT INTO t SELECT generate_series(1, 50000)")
    assert "lag-above-limit" in codes(shop)
    written = shop.engine.observe().primary.server.lsn.position
    until(lambda: survey.read(shop.engine).document("status")["optime"] >= written, "Patroni to record the position")
    shop.runtime.kill(old)
    found = until(lambda: codes(shop).get("lag-prevents-failover"), "the finding")
    assert "haop failover --accept-loss" in found.hint
    command(haop, shop, "failover", "--accept-loss", "--yes")
    (message,) = lost(shop)
    assert "may be lost" in message
    until(lambda: any("writes may be lost" in str(each) for each in receiver.messages), "the alert")
    command(haop, shop, "acknowledge")
    start(shop, old)
    assert (lost(shop), [wal["node"] for wal in kept(haop, shop)]) == ([], [old])


@pytest.fixture
def sync(haop, shop):
    """The shared cluster with durability sync, once Patroni has recorded both standbys as synchronous."""
    config = shop.project.root / "haop.toml"
    with support.replaced_text(config, toml_text.with_key(config.read_text(), "cluster", "durability", "sync")):
        assert command(haop, shop, "up", "--yes").code == 0
        cluster = Cluster.of(load(shop.project.root))
        await_synchronous(cluster, *names(cluster)[1:])
        yield cluster


def await_synchronous(shop, *standbys):
    def are_recorded():
        recorded = survey.read(shop.engine).last_leader
        return (recorded.synchronous, recorded.quorum) == ({*standbys}, len(standbys) - 1)

    until(are_recorded, f"{standbys} to be synchronous")


def test_with_sync_waiting_commits_are_told_but_are_no_loss(haop, sync, receiver):
    old, *standbys = names(sync)
    withhold_wal(sync, *standbys)
    with support.connect(sync, old, replace(sync.accounts.admin, database="postgres")) as client:
        client.pgconn.send_query(COMMIT.encode())  # without waiting for the answer
        until(lambda: support.sql(sync, old, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"), "its wait")
        fail_over(sync, old)
        client.close()
    start(sync, old)
    until(lambda: not problems(sync), "a healthy cluster")
    found, (wal,) = codes(sync)["commits-discarded"], kept(haop, sync)
    assert (f".haop/salvage/{wal['name']}" in found.message, found.hint) == (True, None)
    assert command(haop, sync, "status").code == 0
    until(lambda: any("unconfirmed commits were discarded" in each for each in receiver.titles()), "the message")
    command(haop, sync, "acknowledge")
    assert "commits-discarded" not in codes(sync)


def test_with_sync_commits_that_a_setting_did_not_let_wait_are_lost(sync):
    old, *standbys = names(sync)
    support.sql(sync, old, "ALTER DATABASE postgres SET synchronous_commit = local")
    for name in standbys:
        until(partial(support.sql, sync, name, "SELECT WHERE current_setting('synchronous_commit') = 'local'"), name)
    withhold_wal(sync, *standbys)
    support.sql(sync, old, COMMIT)
    fail_over(sync, old)
    start(sync, old)
    support.sql(sync, support.primary_of(sync), "ALTER DATABASE postgres RESET synchronous_commit")
    (message,) = lost(sync)
    assert "synchronous_commit is off or local for database postgres" in message


def test_with_sync_commits_that_patronictl_failover_discards_are_lost(sync):
    old, lagging, confirming = names(sync)
    withhold_wal(sync, lagging)
    support.sql(sync, old, COMMIT)
    (patroni, *_) = psutil.Process(sync.runtime.containers(old).inspect(old)["State"]["Pid"]).children()
    patroni.suspend()  # or it might take the next node that fails from the synchronous ones
    for name in (confirming, old):
        sync.runtime.kill(name)
    until(lambda: not survey.read(sync.engine).leader, "the end of the lease")
    patronictl = ("/opt/patroni/bin/patronictl", "-c", "/etc/haop/patroni.yml")
    sync.runtime.containers(lagging).execute(lagging, *patronictl, "failover", "--candidate", lagging, "--force")
    fail_over(sync)
    start(sync, old)
    (message,) = lost(sync)
    assert f"{lagging} was promoted on request" in message
    start(sync, confirming)


def test_with_sync_commits_that_only_a_failed_standby_had_confirmed_are_kept(sync):
    """The standby that lags is not promoted alone, although it is the last one that the primary has waited for."""
    old, lagging, confirming = names(sync)
    withhold_wal(sync, lagging)
    support.sql(sync, old, "INSERT INTO t VALUES (-1)")
    sync.runtime.kill(confirming)
    waits_for_lagging = f"SELECT WHERE current_setting('synchronous_standby_names') = 'ANY 1 ({lagging})'"
    until(partial(support.sql, sync, old, waits_for_lagging), "Patroni to miss the standby")
    sync.runtime.kill(old)
    until(lambda: not survey.read(sync.engine).leader, "the end of the lease")
    sync.engine.wake_ha_loop(lagging)
    assert survey.read(sync.engine).last_leader.synchronous == {lagging, confirming}
    sync.runtime.start(sync.services()[confirming])
    fail_over(sync)
    assert support.sql(sync, support.primary_of(sync), "SELECT n FROM t WHERE n < 0") == [(-1,)]
    start(sync, old)
    assert lost(sync) == []


def test_a_former_primary_that_is_removed_before_it_has_rejoined_may_have_lost_commits(haop, shop):
    """Last: the node stays removed."""
    old = support.primary_of(shop)
    until(lambda: f"losses/primary/{old}" in survey.read(shop.engine).keys, "its callback")
    fail_over(shop, old)
    config = shop.project.root / "haop.toml"
    config.write_text(re.sub(rf'\[\[nodes]]\nname = "{old}".*\n(\w.*\n)+', "", config.read_text()))
    assert command(haop, shop, "up", "--prune", "--yes").code == 3
    (message,) = lost(Cluster.of(load(shop.project.root)))
    assert f"may be lost: the commits in the WAL of {old}" in message
