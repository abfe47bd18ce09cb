"""`haop status` finds what runs out on real servers, and `haop doctor` reports it once."""

import json
from contextlib import ExitStack
from dataclasses import asdict, replace

import pytest

from haop.core.cluster import limits, trends
from haop.core.operations import status
from haop.diagnostics.doctor.examination import examine
from haop.model.finding import Severity
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import disks, support

MB = 2**20


@pytest.fixture(scope="module")
def shop(runtime):
    """A pair whose primary has a small disk of its own."""
    if problem := disks.skip_reason():
        pytest.skip(problem)
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, parameters={"max_connections": "40"})
        with disks.small_disks(made, ["db1"], folder), support.running(made) as cluster:
            yield cluster


def found(cluster, code):
    return [finding for finding in status.observe(cluster).findings if finding.code == code and finding.node == "db1"]


def test_a_disk_that_fills_is_found_with_the_time_left(shop):
    assert not found(shop, "disk-short")
    trends.sample(shop)
    filler = shop.runtime.disk("db1").free_bytes - 20 * MB
    support.run_shell_on_node(shop, "db1", f'fallocate -l {filler} "$PGDATA.filler"')
    try:
        trends.sample(shop)
        last = trends.read(shop.project).samples[-1]
        assert last.counters.keys() == last.disks.keys() == {"db1", "db2"}
        # The last quarter of an hour, had it lost a megabyte a minute.
        disk = last.disks["db1"]
        earlier = (
            replace(last, at=last.at - 60 * n, disks={"db1": replace(disk, free_bytes=disk.free_bytes + n * MB)})
            for n in reversed(range(16))
        )
        file = shop.project.records / "trends.json"
        file.write_text(planted := json.dumps([*map(asdict, earlier)]))
        assessment = status.observe(shop)
        (short,) = (
            finding for finding in assessment.findings if finding.code == "disk-short" and finding.node == "db1"
        )
        assert (short.severity, assessment.health) == (Severity.ERROR, Health.DEGRADED)
        assert "at the present rate it is full in" in short.message
        assert found(shop, "disk-filling")
        assert status.blocking_finding(shop, assessment) is None
        about_disk = [f.code for f in examine(shop.project).findings if f.code.startswith("disk-") and f.node == "db1"]
        assert about_disk == ["disk-short"]
        assert file.read_text() == planted
    finally:
        disks.remove_filler(shop, "db1")
    assert not found(shop, "disk-short"), "a sample must not hide that there is room again"


def test_a_slot_that_retains_a_quarter_of_the_disk_is_found(shop):
    support.sql(shop, "db1", "SELECT pg_create_physical_replication_slot('forgotten', true)")
    try:
        assert not found(shop, "slot-growing")
        for _ in range(7):
            support.sql(shop, "db1", "SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
        wait_until(
            lambda: any("forgotten" in finding.message for finding in found(shop, "slot-growing")),
            deadline=30,
            waiting_for="the slot to be reported",
        )
    finally:
        support.sql(shop, "db1", "SELECT pg_drop_replication_slot('forgotten')")
    assert not found(shop, "slot-growing")


def test_many_connections_are_information(shop):
    ((used,),) = support.sql(shop, "db1", "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'")
    with ExitStack() as clients:
        for _ in range(31 - used):
            clients.enter_context(support.connect(shop, "db1", shop.accounts.admin))
        assert found(shop, "connections-high")
        assert not found(shop, "connections-short")
        for _ in range(5):
            clients.enter_context(support.connect(shop, "db1", shop.accounts.admin))
        assert [finding.severity for finding in found(shop, "connections-short")] == [Severity.INFO]
    wait_until(lambda: not found(shop, "connections-high"), deadline=10, waiting_for="the sessions to end")


def test_a_long_transaction_is_found_without_its_text(shop, monkeypatch):
    monkeypatch.setattr(limits, "LONG_TRANSACTION_SECONDS", 1.0)
    with support.connect(shop, "db1", shop.accounts.admin) as client, client.transaction():
        client.execute("SELECT 'hunter2', pg_sleep(1.1)")
        (finding,) = found(shop, "long-transaction")
    assert "hunter2" not in repr(finding)
    assert not found(shop, "long-transaction")


def test_a_sample_leaves_out_a_node_that_is_down(shop):
    shop.runtime.stop("db2")
    trends.sample(shop)
    assert trends.read(shop.project).samples[-1].counters.keys() == {"db1"}
