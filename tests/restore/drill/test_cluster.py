"""A new cluster with a store, on processes and over hosts: the database's part of the drill."""

import time
from dataclasses import asdict
from functools import partial
from unittest.mock import Mock

import pytest

from haop.backup.store import recovery_file
from haop.backup.store.last_drill import LastDrill
from haop.core.operations import status
from haop.restore.checks import room
from haop.restore.drill import database, history, run
from haop.restore.drill import store as drill_store
from haop.restore.drill.production import Primary, Relation
from haop.restore.drill.records import FRUITLESS_DOWNLOADS
from haop.restore.drill.scratch import Halted
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import in_background, wait_until
from tests import support as clusters
from tests.backup.offsite import store_path, sync_offsite
from tests.backup.store import Store
from tests.backup.support import archived, take_backup, write
from tests.bridge import docker_bridge
from tests.restore.drill import support
from tests.restore.drill.support import with_store

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def store(runtime):
    with Store("127.0.0.1" if runtime == "local" else docker_bridge()).running() as made:
        yield made


@pytest.fixture
def shop(runtime, store, haop):
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        made = with_store(cluster, store, haop, "include_configuration = true")
        try:
            yield made
        finally:
            clusters.destroy(made)


def in_maintenance(cluster, statement):
    with cluster.connected(clusters.primary_of(cluster)) as connection:
        return connection.execute(statement).fetchone()[0]


def drill(cluster):
    """Run the drill in this process, with an upload just after its commit."""
    sql = partial(in_maintenance, cluster)
    before = support.commits(sql)
    arguments = (cluster, recovery_file.stored(cluster.project), run.Occasion(), NO_PROGRESS)
    result = in_background(partial(run.drill, *arguments), name="drill")
    wait_until(
        lambda: result.done() or support.commits(sql) > before, deadline=120, pause=0.2, waiting_for="the commit"
    )
    if not result.done():
        time.sleep(0.5)
        cluster.runtime.stop("offsite")
        cluster.runtime.start(cluster.sidecar("offsite"))
    return result.result(400)


def codes(cluster):
    return {each.code for each in status.observe(cluster).findings}


def test_drill_says_no_until_the_store_has_a_whole_backup(shop, store, haop, monkeypatch):
    """On Compose, `test_adopted.py` has both verdicts, and `test_application.py` the archive that was cut."""
    sync_offsite(shop)
    assert "no backup" in drill(shop).problems[0]
    assert "offsite-drill-failed" in codes(shop)

    take_backup(shop)
    sync_offsite(shop)
    passed = drill(shop)
    assert (passed.verdict, passed.problems, passed.lacks, passed.tables) == ("passed", (), (), 1)
    assert LastDrill.of(shop.project).load().is_restored
    assert "offsite-drill-failed" not in codes(shop)

    kept = (file := recovery_file.path_of(shop.project)).rename(file.with_name("moved"))
    for command in (("drill", "restore"), ("backup", "verify")):
        assert haop("-C", str(shop.project.root), *command, "--offsite").code == 2
    kept.rename(file)
    assert LastDrill.of(shop.project).load().id == passed.id

    shop.runtime.stop("offsite")
    monkeypatch.setattr(drill_store, "ARRIVAL_SECONDS", 3)
    arguments = (shop, recovery_file.stored(shop.project), run.Occasion(), NO_PROGRESS)
    before = store.contents(store_path(shop))
    with monkeypatch.context() as patch:  # as if production had a table and a database that the WAL has not
        catalog = Primary.catalog
        more = {(1, 99_999): Relation("public.ghost in template1"), (99_999, 0): Relation("the database lost")}
        patch.setattr(Primary, "catalog", lambda self: {**catalog(self), **more})
        late = run.drill(*arguments)
    assert (late.problems[0][:33], late.tables) == ("a commit did not reach the store ", 1)
    assert late.problems[1:] == ("the restored copy lacks public.ghost in template1, the database lost",)
    assert store.contents(store_path(shop)) == before

    archive = support.largest(store, "shop/")
    with support.without(store, [archive]):
        assert "no backup can be restored" in " ".join(run.drill(*arguments).problems)
        assert haop("-C", str(shop.project.root), "backup", "verify", "--offsite").code == 3
    store.bucket.put_object(Key=archive, Body=before[archive][: support.TWO_BLOCKS])
    cut = haop("-C", str(shop.project.root), "backup", "verify", "--offsite")
    assert (cut.code, "differs from its checksum" in cut.out) == (3, True), cut
    assert "is damaged" in " ".join(run.drill(*arguments).problems)


def test_without_room_the_drill_only_verifies_and_it_yields_to_a_failover(shop, haop, monkeypatch):
    """In containers, `test_scratch.py` has the reserve, and `test_application.py` the stream and the yielding."""
    take_backup(shop)
    sync_offsite(shop)
    with monkeypatch.context() as patch:
        patch.setattr(room, "reserve", lambda total: total)
        foreseen = drill(shop)
        patch.setattr(database, "require_room", lambda *_: None)  # as if the disk filled afterwards
        surprised = drill(shop)

    for report, reason in ((foreseen, "a copy needs"), (surprised, "down to its reserve")):
        assert (report.verdict, report.method, report.tables) == ("passed", "stream", None), report
        assert (reason in report.caveat, "proves less" in report.caveat) == (True, True)
        assert report.read_bytes > 2**20
    assert not LastDrill.of(shop.project).load().is_restored

    first = (shop, recovery_file.stored(shop.project), run.Occasion(is_scheduled=True, awaits_upload=True), NO_PROGRESS)
    with monkeypatch.context() as patch:
        patch.setattr(drill_store.SandboxStore, "reached", lambda *_: None)  # earlier WAL is still being uploaded
        with pytest.raises(run.NotUploaded):
            run.drill(*first)
    with monkeypatch.context() as patch:
        patch.setattr(drill_store, "ARRIVAL_SECONDS", 0)
        patch.setattr(database, "require_room", Mock(side_effect=Halted("a command is running")))
        assert run.drill(*first).verdict == "inconclusive"
    assert FRUITLESS_DOWNLOADS.read(shop.project).count == 1

    shop.runtime.stop("offsite")
    result = LastDrill.of(shop.project).load()
    with support.committed(shop.project.root, partial(in_maintenance, shop)) as process:
        shop.runtime.kill("db1")
        assert "has yielded" in support.report_of(process, 5)["caveat"]
    haop("-C", str(shop.project.root), "failover", "--yes")
    assert clusters.primary_of(shop) == "db2"
    assert LastDrill.of(shop.project).load() == result


@pytest.mark.runtimes("hosts")
def test_schedule_runs_the_first_drill_once_the_store_has_a_backup(runtime, store, haop):
    """Here a timer runs the schedule. `test_adopted.py` has that of a guard."""
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        shop = with_store(cluster, store, haop, 'drill_every = "30d"')
        try:
            (report,) = wait_until(lambda: history.reports(shop.project), deadline=400, pause=3, waiting_for="a drill")
            assert (report.verdict, report.operator, report.tables) == ("passed", "the schedule", 1), report
            assert LastDrill.of(shop.project).load().id == report.id
            root, name = str(shop.project.root), shop.project.spec.name
            support.assert_proved(lambda *command: haop("-C", root, *command).out, name, asdict(report))
            assert drill(shop).verdict == "passed"
            assert not FRUITLESS_DOWNLOADS.exists(shop.project)
        finally:
            clusters.destroy(shop)
