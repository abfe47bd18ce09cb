"""A command that fails after it has stopped the database starts it again, or ends with what to type."""

import json
import re

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import Refused
from haop.system.progress import NO_PROGRESS
from tests import support
from tests.backup.support import archived, rows, take_backup, write
from tests.failure_points import fail
from tests.findings import assert_outcome, backup_disk

RUNS = "the database runs again"
DOWN = "the database is down (no primary); remove the cause, then: haop up"
_STOPPED = "after haop.core.engines.streaming.restart.stop_cleanly"


@pytest.fixture(scope="module")
def shared(runtime):
    with archived(runtime) as cluster:  # without a guard, which would start a primary, too
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


@pytest.fixture
def shop(shared, haop):
    yield shared
    assert_outcome(haop(*command(shared, "up")), shared, backup_disk(shared))
    assert rows(shared) == {*range(1, 11)}


def command(cluster, *words):
    return "-C", str(cluster.project.root), *words, "--yes"


def add_setting(cluster, line):
    config = cluster.project.root / "haop.toml"
    config.write_text(re.sub(r"(?m)^\[postgres.parameters\].*", rf"\g<0>\n{line}", config.read_text()))


def assert_takes_writes(cluster):
    assert support.sql(cluster, support.primary_of(cluster), "SELECT txid_current()")


def test_failed_restart_starts_the_primary(shop):
    primary = support.primary_of(shop)
    assert fail(command(shop, "restart", primary), _STOPPED) == RUNS
    assert support.primary_of(shop) == primary


def test_cluster_that_was_stopped_during_a_question_stays_down(shop, haop):
    def consent(_plan):
        assert haop(*command(shop, "down")).code == 0
        raise Refused("another command has changed the cluster")

    add_setting(shop, "max_files_per_process = 900")
    with pytest.raises(Refused):
        up(Cluster.of(load_folder(shop.project.root)), NO_PROGRESS, consent)
    assert not shop.engine.observe().primary


def test_failed_restart_for_a_lowered_setting_starts_the_primary(shop):
    add_setting(shop, "max_worker_processes = 7")
    assert fail(command(shop, "up"), _STOPPED) == RUNS
    assert_takes_writes(shop)


def test_failed_switchover_leaves_a_primary(shop):
    fail(command(shop, "switchover"), "before haop.core.engines.streaming.promotions.await_fence")
    assert_takes_writes(shop)


@pytest.mark.parametrize("point", ["after stop all nodes", "before start db"])
def test_failed_restore_says_which_data_run(shop, point):
    assert fail(command(shop, "restore", "cluster", "--latest"), point) == f"{RUNS}, with the restored data"
    assert_takes_writes(shop)


def test_failed_drill_starts_the_primary(shop):
    assert fail(command(shop, "drill", "failover"), "before kill db") == RUNS
    assert_takes_writes(shop)


def test_lasting_error_ends_with_what_to_type_and_a_refusal_starts_nothing(shop, haop, monkeypatch):
    def refuse(*_):
        raise Refused("no start")

    restart = command(shop, "restart", support.primary_of(shop), "--json")
    with monkeypatch.context() as patch:
        patch.setattr(type(shop.runtime), "start", refuse)
        done = haop(*restart)
    assert (done.code, done.err.splitlines()[-1].strip()) == (1, DOWN), done
    assert json.loads(done.out)["hint"].endswith(DOWN)
    assert (haop(*restart).code, shop.engine.observe().primary) == (2, None)
