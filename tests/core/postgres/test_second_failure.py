"""Three synchronous nodes, and a second failure before the first is repaired: no acknowledged write is lost.

Local only: tests/unit/simulation searches the timings, and tests/soak runs such histories on Compose, too.
"""

import json
import re
from functools import partial

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover
from haop.core.project import intent, load_folder
from haop.errors import Refused
from haop.guard.actions import Actions
from haop.guard.problems import Problems
from haop.system.waiting import wait_until
from tests import support

ROWS = "SELECT count(*) FROM paid"


@pytest.fixture
def shop(folder):
    with support.running(support.make_project(folder / "shop", nodes=3, durability="sync")) as cluster:
        support.sql(cluster, "db1", "CREATE TABLE paid (id int)")
        yield cluster


@pytest.fixture
def run(shop, haop):
    return lambda *words: haop("-C", str(shop.project.root), *words)


def commit_that_only_db2_confirms(shop):
    support.cut_stream(shop, "db3")
    support.sql(shop, "db1", "INSERT INTO paid SELECT generate_series(1, 100)")


def lose_disk(shop, node):
    shop.runtime.kill(node)
    support.delete_data(shop, node)


@pytest.mark.core
def test_neither_a_marker_nor_a_name_promotes_a_standby_that_may_lack_writes(shop, run):
    commit_that_only_db2_confirms(shop)
    shop.runtime.kill("db2")
    shop.runtime.data.readmit("db2")  # as the guard does before it starts a standby
    lose_disk(shop, "db1")
    for named in ((), ("--to", "db3")):
        refused = run("failover", *named, "--yes")
        assert (refused.code, "db2 may have confirmed" in refused.err) == (2, True)
    assert "db2: a standby that does not answer" in run("failover", "--accept-loss", "--dry-run").err

    assert "haop failover" in run("up").err
    wait_until(lambda: failover_plan(run) == "db2", deadline=60, waiting_for="db2 to replay its WAL")
    assert run("failover", "--to", "db3", "--accept-loss", "--yes").code == 2, "db2 has more, and could be promoted"
    assert run("failover", "--yes").code == 0
    assert support.sql(shop, "db2", f"{ROWS} HAVING NOT pg_is_in_recovery()") == [(100,)]
    assert run("up").code == 0
    commits_that_did_not_wait_are_reported(shop, run)


def commits_that_did_not_wait_are_reported(shop, run):
    def findings(code):
        done = run("status", "--json")
        assert done.code == code, done.out
        return {each["code"]: each["message"] for each in json.loads(done.out)["findings"]}

    assert "the commits in the WAL of db1" in findings(0)["commits-discarded"]
    assert run("acknowledge").code == 0
    assert "commits-discarded" not in findings(0)

    support.sql(shop, "db2", "ALTER DATABASE postgres SET synchronous_commit = local")
    for standby in ("db1", "db3"):
        has_setting = partial(
            support.sql, shop, standby, "SELECT WHERE current_setting('synchronous_commit') = 'local'"
        )
        wait_until(has_setting, deadline=30, waiting_for=f"the setting on {standby}")
        support.cut_stream(shop, standby)
    support.sql(shop, "db2", "INSERT INTO paid VALUES (0)")
    lose_disk(shop, "db2")
    assert run("failover", "--yes").code == 3
    assert support.sql(shop, support.primary_of(shop), ROWS) == [(100,)]
    assert "synchronous_commit is off or local for database postgres" in findings(3)["commits-lost"]


def failover_plan(run):
    return json.loads(run("failover", "--dry-run", "--json").out or "{}").get("new_primary")


def test_a_confirming_standby_without_data_needs_an_accepted_loss_that_is_reported(shop, run):
    commit_that_only_db2_confirms(shop)
    for node in ("db2", "db1"):
        lose_disk(shop, node)
    assert run("failover", "--yes").code == 2
    assert run("failover", "--accept-loss", "--yes").code == 3
    assert "commits-lost" in run("status", "--json").out


@pytest.mark.parametrize("by", ["guard", "up"])
def test_the_later_of_two_fenced_primaries_starts_again(shop, run, by):
    shop.runtime.kill("db1")
    second = failover.execute(shop, "db2", lambda *_: None).node
    support.sql(shop, second, "INSERT INTO paid SELECT generate_series(1, 100)")
    shop.runtime.data.fence(second)
    lose_disk(shop, "db3")
    intent.begin(shop.project, "switchover", "db1")  # of a command that was killed before db1 had rejoined
    if by == "guard":
        Actions(shop, Problems()).reinstate("no standby answers")
    assert run("up").code == 0
    assert (support.primary_of(shop), support.sql(shop, "db2", ROWS)) == ("db2", [(100,)])


def test_up_does_not_start_an_earlier_primary_that_has_lost_its_marker(shop, run):
    shop.runtime.kill("db1")
    failover.execute(shop, "db2", lambda *_: None)
    support.sql(shop, "db2", "INSERT INTO paid SELECT generate_series(1, 100)")
    for node in ("db2", "db3"):
        lose_disk(shop, node)
    shop.runtime.data.reinstate("db1")
    refused = run("up")
    assert (refused.code, "haop failover --to db1 --accept-loss" in refused.err) == (4, True)
    assert run("failover", "--to", "db1", "--accept-loss", "--yes").code == 3
    assert "commits-lost" in run("status", "--json").out


def test_a_standby_that_is_being_cloned_does_not_spoil_a_salvage(shop):
    commit_that_only_db2_confirms(shop)
    lose_disk(shop, "db2")
    shop.runtime.kill("db1")
    shop.runtime.start(shop.engine.services()["db2"])  # it waits for a primary to clone
    assert failover.execute(shop, None, lambda *_: None).complete
    assert support.sql(shop, "db3", ROWS) == [(100,)]


def test_a_timeline_that_was_given_up_does_not_win_the_next_failover(shop, run):
    shop.runtime.kill("db1")
    failover.execute(shop, "db2", lambda *_: None)
    shop.runtime.stop("db3")
    lose_disk(shop, "db2")
    assert run("failover", "--to", "db1", "--accept-loss", "--yes").code == 3
    run("up")
    support.sql(shop, "db1", "INSERT INTO paid SELECT generate_series(1, 100)")
    assert "haop rebuild db3" in run("status").out
    shop.runtime.kill("db1")
    run("failover", "--yes")
    assert (support.primary_of(shop), support.sql(shop, "db2", ROWS)) == ("db2", [(100,)])
    assert run("rebuild", "db3", "--yes").code == 0


def test_removing_the_confirming_standby_from_haop_toml_does_not_allow_the_failover(shop, run):
    commit_that_only_db2_confirms(shop)
    for node in ("db2", "db1"):
        lose_disk(shop, node)
    shop.runtime.remove("db2")
    config = shop.project.root / "haop.toml"
    config.write_text(re.sub(r'\[\[nodes]]\nname = "db2".*\nport = .*\n', "", config.read_text()))
    refused = run("failover", "--yes")
    assert (refused.code, "db2 may have confirmed" in refused.err, '"db2"' in config.read_text()) == (2, True, False)
    with pytest.raises(Refused, match="db2 may have confirmed"):  # nor once that file is applied
        failover.plan(Cluster.of(load_folder(config.parent)), None)
