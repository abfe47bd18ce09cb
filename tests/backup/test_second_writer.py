"""Two clusters never write to the same history of a repository; a cluster from `haop copy` does not archive."""

import os
import re

import pytest

from haop.backup.choice import Target
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import (
    archived,
    await_archived,
    cleaned_up,
    repository,
    restored_rows,
    rows,
    second_project,
    switch_wal,
    take_backup,
    time_between_commits,
    write,
)


@pytest.fixture
def shop(runtime):
    with archived(runtime, more="times = []\naccept_same_disk = true") as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


def run(haop, cluster, *arguments):
    return haop("-C", str(cluster.project.root), *arguments)


def second_writers(cluster):
    return [each for each in status.observe(cluster).findings if each.code == "backup-second-writer"]


def test_restore_rehearsal_does_not_take_over_the_repository(shop, haop):
    with second_project(shop) as rehearsal:
        done = run(haop, rehearsal, "restore", "cluster", "--yes")
        assert (done.code, "a running cluster writes to" in done.err, "haop copy" in done.err) == (2, True, True), done

        # While production is stopped, a rehearsal is indistinguishable from a disaster recovery.
        assert run(haop, shop, "down").code == 0
        assert run(haop, rehearsal, "restore", "cluster", "--yes").code == 0
        write(rehearsal, -1, -1)
        switch_wal(rehearsal)
        take_backup(rehearsal)
        run(haop, shop, "up", "--yes")
        (finding,) = wait_until(lambda: second_writers(shop), deadline=30, waiting_for="production to notice")
        assert (finding.severity, "archives nothing" in finding.message) == ("error", True)

        assert run(haop, rehearsal, "down").code == 0
        shop.engine.switchover(None).run(support.Quiet(), lambda *_: None)  # reuses the rehearsal's timeline ID
        write(shop, 11, 20)
        await_archived(shop)
        (finding,) = second_writers(shop)
        assert (finding.severity, "displaced/" in finding.message) == ("warning", True)
        assert restored_rows(shop, Target()) == {*range(1, 21)}

        assert run(haop, shop, "down", "--volumes", "--yes").code == 0
        run(haop, rehearsal, "up", "--yes")
        (finding, _) = wait_until(
            lambda: (found := second_writers(rehearsal))[1:] and found,
            deadline=30,
            waiting_for="the rehearsal to stop archiving",
        )
        assert "archives nothing" in finding.message
    done = run(haop, shop, "restore", "cluster", "--yes")
    assert (done.code, len(re.findall(r"(?m)^  \S+: .*; last commit at 20", done.err))) == (2, 2), done
    run(haop, shop, "restore", "cluster", "--line", "original", "--yes")
    assert rows(Cluster.of(shop.project)) == {*range(1, 21)}


def test_copy_has_data_at_target_but_no_secrets_or_subscriptions(shop, haop):
    subscribe = "CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION p WITH (connect = false)"
    support.sql(shop, support.primary_of(shop), subscribe, database="shop")
    support.sql(shop, support.primary_of(shop), "ALTER SUBSCRIPTION feed ENABLE", database="shop")
    wanted = time_between_commits()
    write(shop, 11, 20)
    await_archived(shop)
    env = shop.project.root / ".env"
    env.write_text(f"{env.read_text()}NOTIFY_URLS=json://127.0.0.1:1\n")
    up(Cluster.of(load_folder(shop.project.root)), support.Quiet())
    place = shop.project.root.with_name(f"staging-{os.getpid()}")
    assert run(haop, shop, "copy", str(shop.project.root)).code == 2
    done = run(haop, shop, "copy", str(place), "--to-time", wanted.isoformat(), f"--first-port={support.free_ports(2)}")
    with cleaned_up(place) as copy:
        assert (done.code, rows(copy)) == (0, {*range(1, 11)}), done
        assert "the subscription 'feed' is disabled" in done.err
        assert support.sql(copy, "db1", "SELECT subenabled FROM pg_subscription") == [(False,)]
        spec = copy.project.spec
        assert ({*spec.sidecars} - {"guard"}, spec.notify, spec.name) == (set(), False, place.name)
        own = "".join(path.read_text() for path in (place / ".env", place / "haop.toml", *place.glob("stack/*.*")))
        passwords = [value for key, value in shop.secrets.values.items() if key.endswith("PASSWORD")]
        assert [text for text in (*passwords, "json://", str(repository(shop))) if text in own] == []
        verifiers = "SELECT rolpassword FROM pg_authid WHERE rolpassword IS NOT NULL"
        assert not {*support.sql(copy, "db1", verifiers)} & {*support.sql(shop, "db1", verifiers)}
        write(copy, -1, -1)
        assert not any(repository(shop).glob("wal/*.history"))
        assert restored_rows(shop, Target()) == {*range(1, 21)}
