"""Random histories of a cluster with an archive: afterwards each backup that was kept is restored to the present."""

import random

import pytest

from haop.model.backups import Choice
from haop.operations import backup
from haop.operations.backup import Store
from haop.operations.cluster import Cluster
from haop.operations.up import up
from tests import support
from tests.backup.support import archived, await_archived, rows_of, take, write
from tests.conftest import RUNTIMES, SEED, require
from tests.support import Quiet

EVENTS = ("changes", "full", "failover", "switchover", "archive killed", "segment", "prune")


def happen(cluster: Cluster, event: str) -> None:
    match event:
        case "changes" | "full":
            take(cluster, full=event == "full")
        case "failover":
            cluster.runtime.kill(support.primary_of(cluster))
            cluster.engine.failover(None).run(Quiet(), lambda *_, **__: None)
            up(cluster, Quiet())
        case "switchover":
            cluster.engine.switchover(None).run(Quiet(), lambda *_, **__: None)
        case "archive killed":
            cluster.runtime.kill("backup")
            support.sql(cluster, support.primary_of(cluster), "SELECT pg_logical_emit_message(false, 'test', '')")
            cluster.runtime.start(cluster.services()["backup"])
        case "segment":
            support.sql(cluster, support.primary_of(cluster), "SELECT pg_switch_wal()")
        case "prune":
            backup.prune(Store.of(cluster), lambda _: None)


@pytest.mark.repeated(20)
def test_each_backup_that_was_kept_can_be_restored(repetition: int) -> None:
    runtime, major = RUNTIMES[repetition % 2], (18, 15)[repetition // 2 % 2]
    random.seed(f"{SEED} {repetition}")
    events = random.choices(EVENTS, k=8)
    print(f"seed {SEED}: {', '.join(events)}")
    with archived(runtime, postgres=require(major, runtime), more='times = []\nkeep = "1s"\nminimum = 2') as cluster:
        written = set()
        for number, event in enumerate(["full", *events]):
            write(cluster, 100 * number, 100 * number + 9)
            written |= {*range(100 * number, 100 * number + 10)}
            happen(cluster, event)
        await_archived(cluster)
        found = Store.of(cluster).read()
        (only,) = found.ranges
        assert len(only.backups) == len(found.backups) > 0
        for each in only.backups:
            assert rows_of(cluster, Choice(each, found.timeline, (), "", each.ended)) == written, each
