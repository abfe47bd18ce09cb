"""Every drill of the catalogue on a real cluster: what it breaks, what clients see, and that all is well afterwards."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.control import intent
from haop.drills.catalogue import drills, find, require_known
from haop.drills.run import DrillRun
from haop.drills.verdict import Word
from haop.errors import BadConfiguration, Refused
from haop.model.health import Health
from haop.model.objectives import Objectives
from haop.operations import status
from haop.operations.cluster import Cluster
from haop.operations.up import up
from tests import support
from tests.conftest import RUNTIMES
from tests.support import Quiet

DOCS = Path(__file__).parents[2] / "docs"
TOO_LATE = "the guard had already promoted a standby when it was killed"
# Which drills change the primary; of the others some may, and it depends on who is quicker.
MOVES = {"kill", "stop", "pause", "partition", "guard-killed", "switchover", "rolling-restart"}
STAYS = {
    "null", "standby", "connection-storm", "flapping-replication", "out-of-memory", "slow-network", "partition-clients",
    "partition-standby",
}  # fmt: skip
# What tests/hosts runs.
OVER_HOSTS = {"host-down", "etcd-member", "etcd-majority", "partition-peers", "partition-one-way"}
# What containers of one machine cannot run: what needs several; and those that Patroni runs there have no guard and no
# network of their own. Here is no backup to restore.
IMPOSSIBLE = {
    "compose": OVER_HOSTS | {"restore"},
    "hosts": OVER_HOSTS | {"restore", "guard-killed", "partition", "partition-standby"},
}
# Clients lose no connection.
UNNOTICED = {"null", "slow-network", "etcd-majority"}


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    """With a guard; every drill leaves it as it was, but for the primary."""
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, guard=True, durability="sync")
        with support.running(made) as cluster:
            yield cluster


@pytest.mark.parametrize(("runtime", "name"), [(each, name) for each in (*RUNTIMES, "hosts") for name in drills()],
                         indirect=["runtime"])  # fmt: skip
def test_each_drill_loses_nothing_and_leaves_a_healthy_cluster(shop: Cluster, name: str) -> None:
    if intent.read(shop.project):  # a drill that failed must not be told of all others
        up(shop, Quiet())
    support.await_health(shop)  # on a busy machine the guard may just wait for the synchronous standby again
    run, before = DrillRun(shop, find(name), Quiet()), support.primary_of(shop)
    if reason := find(name).obstacle(shop):
        with pytest.raises(Refused, match=re.escape(reason)):
            run.run()
        assert name in IMPOSSIBLE.get(shop.project.spec.runtime, drills())
        return
    report = run.run()
    # The guard has a higher priority than the drill that races to kill it. If it wins, the drill must say just that.
    outrun = name == "guard-killed" and report.verdict.reasons == (TOO_LATE,)
    assert report.verdict.word is (Word.INCONCLUSIVE if outrun else Word.PASSED), report.verdict.reasons
    assert report.measured.lost == report.measured.unexpected == report.measured.old_primary == ()
    assert report.measured.doubts == ((TOO_LATE,) if outrun else ())
    if name in MOVES | STAYS:
        assert (support.primary_of(shop) != before) == (name in MOVES)
    assert report.new_primary == (None if support.primary_of(shop) == before else support.primary_of(shop))
    if name in UNNOTICED:
        assert report.measured.write_recovery_seconds == 0.0
    elif name not in {
        "standby",
        "partition-standby",
        "flapping-replication",
    }:  # with durability sync writes may wait, and may fail
        assert report.measured.write_recovery_seconds
    support.await_health(shop)


def test_a_guarded_failover_has_its_phases_from_the_guard(shop: Cluster) -> None:
    report = DrillRun(shop, find("kill"), Quiet()).run()
    told = [(event.event, event.source) for event in report.events]
    by_guard = ["failure detected", "fenced", "promoted"]
    order = ["kill", *by_guard, "every standby streams"]
    assert [event for event, _ in told if event in order] == order
    assert ("first surviving write", "clients") in told, "a client may be quicker than the guard's note"
    assert {source for event, source in told if event in by_guard} == {"guard"}


def test_without_a_guard_haop_does_what_is_needed(folder: Path) -> None:
    with support.running(support.make_project(folder / "shop", durability="sync")) as cluster:
        for name in ("power-cut", "standby", "out-of-memory", "kill"):
            report = DrillRun(cluster, find(name), Quiet()).run()
            assert report.verdict.word is Word.PASSED, (name, report.verdict.reasons)
        assert status.observe(cluster).health is Health.HEALTHY
        with pytest.raises(Refused, match="no guard is running"):
            DrillRun(cluster, find("guard-killed"), Quiet()).run()


def test_a_drill_that_does_not_exist_is_refused_by_name() -> None:
    with pytest.raises(Refused, match="there is no drill 'kil'; did you mean 'kill'"):
        find("kil")
    with pytest.raises(BadConfiguration, match=r"objectives\.pauze: there is no drill with that name"):
        require_known(Objectives(by_drill={"pauze": Objectives()}))


def test_every_drill_is_in_the_documentation_and_short() -> None:
    for page in (DOCS / "drills.md", DOCS / "es" / "simulacros.md"):
        assert {*re.findall(r"^\| `([a-z-]+)` \| ", page.read_text(), re.MULTILINE)} >= drills().keys()
    example = (DOCS / "drills.md").read_text()
    assert (Path(__file__).parents[2] / "haop" / "drills" / "catalogue" / "kill.py").read_text() in example
    for drill in drills().values():
        source = Path(__file__).parents[2] / f"{type(drill).__module__.replace('.', '/')}.py"
        assert len(source.read_text().splitlines()) <= 60
