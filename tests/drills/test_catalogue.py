"""Every drill of the catalogue on a real cluster: its fault, its effect on clients, and the cluster's recovery."""

import re
from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import intent
from haop.drills.measure import Result
from haop.drills.run import DrillRun
from haop.drills.scenarios import drills, find, require_known
from haop.errors import BadConfiguration, Refused
from haop.model.config.drills import Objectives
from tests import support
from tests.drills.deployments import ON_ONE_MACHINE, ON_THREE_HOSTS, REFUSED, obstacles
from tests.support import Quiet

# Drills that always (MOVES) or never (STAYS) change the primary. For the others it depends on a race.
MOVES = {"kill", "stop", "pause", "partition", "guard-killed", "switchover", "rolling-restart"}
STAYS = {
    "null", "standby", "connection-storm", "flapping-replication", "out-of-memory", "slow-network", "partition-clients",
    "partition-standby", "endpoint-killed",
}  # fmt: skip
NEED_CONTAINERS = [name for name in ON_ONE_MACHINE["compose"] if name not in ON_ONE_MACHINE["local"]]
# Clients lose no connection.
UNNOTICED = {"null", "slow-network"}


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    """A cluster with a guard. A drill may change its primary, but nothing else."""
    with support.folder() as folder:
        made = support.make_project(
            folder / "shop", runtime=runtime, guard=True, durability="sync", endpoint=runtime == "local"
        )
        with support.running(made) as cluster:
            yield cluster


@pytest.mark.parametrize(
    ("runtime", "name"),
    [("local", name) for name in ON_ONE_MACHINE["local"]] + [("compose", name) for name in NEED_CONTAINERS],
    indirect=["runtime"],
    scope="module",  # otherwise each case would start its own cluster
)
def test_each_drill_loses_nothing_and_leaves_a_healthy_cluster(shop: Cluster, name: str) -> None:
    if intent.read(shop.project):  # a failed drill must not fail all later cases
        up(shop, Quiet())
    support.await_health(shop)  # on a busy machine the guard may still wait for the synchronous standby
    before = support.primary_of(shop)
    report = DrillRun(shop, find(name), Quiet()).run()
    assert report.verdict.result is Result.PASSED, report.verdict.reasons
    assert report.measured.lost == report.measured.unexpected == report.measured.old_primary == ()
    assert report.measured.doubts == ()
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


@pytest.mark.runtimes("local", "compose", "hosts")
def test_a_deployment_refuses_exactly_the_drills_that_it_cannot_run(folder, runtime):
    cluster = support.make_project(folder / "shop", runtime=runtime)
    assert obstacles(cluster) == REFUSED[runtime]
    for name, reason in REFUSED[runtime].items():
        with pytest.raises(Refused, match=re.escape(reason)):
            DrillRun(cluster, find(name), Quiet()).run()
    assert intent.read(cluster.project) is None


@pytest.mark.quick
def test_every_drill_has_a_test_case_that_runs_it():
    """These tests require the verdict "passed", so a refusal fails them."""
    marks = test_each_drill_loses_nothing_and_leaves_a_healthy_cluster.pytestmark
    cases = [case for mark in marks if mark.name == "parametrize" for case in mark.args[1]]
    names = {case if isinstance(case, str) else getattr(case, "values", case)[-1] for case in cases}
    names.update(ON_THREE_HOSTS)  # tests/core/hosts/test_three_hosts.py runs them
    names.add("restore")  # tests/backup/test_corruption.py runs it
    assert names == drills().keys(), "add the drill to tests/drills/deployments.py"
    for runtime, run in ON_ONE_MACHINE.items():
        assert {*run, *REFUSED[runtime]} == drills().keys(), f"on {runtime} a drill is neither possible nor refused"


def test_failover_report_has_the_guards_events(shop: Cluster) -> None:
    support.await_health(shop)  # the previous drill may end before the guard makes a standby synchronous again
    report = DrillRun(shop, find("kill"), Quiet()).run()
    events = [(event.event, event.source) for event in report.events]
    by_guard = ["failure detected", "fenced", "promoted"]
    order = ["kill", *by_guard, "every standby streams"]
    assert [event for event, _ in events if event in order] == order
    assert ("first surviving write", "clients") in events, "a client may be quicker than the guard's note"
    assert {source for event, source in events if event in by_guard} == {"guard"}


@pytest.mark.quick
def test_unknown_drill_is_refused_by_name() -> None:
    with pytest.raises(Refused, match="there is no drill 'kil'; did you mean 'kill'"):
        find("kil")
    with pytest.raises(BadConfiguration, match=r"objectives\.pauze: there is no drill with that name"):
        require_known(Objectives(by_drill={"pauze": Objectives()}))
