"""The life cycle of a cluster: first `haop up`, `haop down`, and `haop up` again."""

import logging
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from itertools import chain, repeat
from pathlib import Path
from threading import Barrier

import pytest

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.operations.down import down
from haop.core.operations.up import up
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.diagnostics.doctor.examination import examine
from haop.model.finding import Gap, Severity
from haop.model.health import Health
from haop.model.service import State
from haop.system.waiting import wait_until
from tests import endless_up, support
from tests.support import Quiet


def states(cluster: Cluster) -> set[State]:
    return {cluster.runtime.state(node.name).state for node in cluster.project.spec.nodes}


def test_concurrent_slot_creation_is_no_error(shared: Cluster) -> None:
    """A standby's node script creates the slot too, if Docker starts the stack while `haop up` runs."""
    endpoint, admin = shared.runtime.endpoint(support.primary_of(shared)), shared.accounts.admin
    together = Barrier(4, timeout=30)

    def make(drops: bool) -> None:
        with connected(endpoint, admin) as link:
            for _ in range(50):
                together.wait()
                replication.ensure_slots(link, ["at_once"])
                together.wait()
                if drops:
                    replication.drop_slots(link, ["at_once"])

    with ThreadPoolExecutor() as threads:
        for made in [threads.submit(make, number == 0) for number in range(4)]:
            made.result()


@pytest.mark.core
def test_first_up_is_healthy_and_second_up_changes_nothing(folder: Path, runtime: str, major: int) -> None:
    made = support.make_project(folder / "shop", runtime=runtime, postgres=major, nodes=3)
    with support.running(made) as cluster:
        found = status.observe(cluster)
        assert found.health is Health.HEALTHY
        before = {node.name: node.server.started_at for node in found.status.reachable}
        assert len(before) == 3
        examined = examine(cluster.project)
        assert not [name for name in before if isinstance(examined.facts.servers[name], Gap)], "each version is known"
        errors = {finding.code for finding in examined.findings if finding.severity is Severity.ERROR}
        assert errors <= {"not-durable"}, "tests do without fsync"
        up(cluster, Quiet())
        after = {node.name: node.server.started_at for node in status.observe(cluster).status.reachable}
        assert after == before


def test_new_standby_does_not_start_in_backup_recovery(folder: Path, runtime: str, major: int) -> None:
    """Otherwise it may never record its replay position, and later follow a primary from which it has diverged."""
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster:
        said = [line.message for line in cluster.runtime.logs(["db2"])]
        assert [message for message in said if "shut down in recovery" in message]
        assert not [message for message in said if "starting backup recovery" in message]


@pytest.mark.core
def test_down_stops_cleanly_and_up_keeps_data(folder: Path, runtime: str, major: int) -> None:
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster:
        primary, standby = support.primary_of(cluster), support.standby_of(cluster)
        support.sql(cluster, primary, "CREATE TABLE kept AS SELECT 42 AS answer")
        assert down(cluster, Quiet(), volumes=False, report=print) == (primary, standby)
        assert states(cluster) == {State.STOPPED}
        assert not support.processes_in(folder)
        up(cluster, Quiet())
        assert support.sql(cluster, standby, "SELECT answer FROM kept") == [(42,)]
        messages = [line.message for line in cluster.runtime.logs(["db1", "db2"], follow=False, since=None)]
        assert any(message.startswith("database system was shut down") for message in messages)
        assert not [message for message in messages if "was not properly shut down" in message]


@pytest.mark.core
def test_up_recovers_after_machine_crash(folder: Path, runtime: str, major: int) -> None:
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster:
        primary = support.primary_of(cluster)
        support.sql(cluster, primary, "CREATE TABLE kept AS SELECT 42 AS answer")
        support.crash(cluster)
        assert states(cluster) == {State.STOPPED}
        found = up(cluster, Quiet())
        assert found.health is Health.HEALTHY
        assert support.primary_of(cluster) == primary
        assert support.sql(cluster, support.standby_of(cluster), "SELECT answer FROM kept") == [(42,)]


def test_down_with_volumes_deletes_data_and_up_reinitialises(folder: Path, runtime: str) -> None:
    with support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster:
        support.sql(cluster, support.primary_of(cluster), "CREATE TABLE gone AS SELECT 42 AS answer")
        said: list[str] = []
        down(cluster, Quiet(), volumes=True, report=said.append)
        assert states(cluster) == {State.ABSENT}
        for node in ("db1", "db2"):
            assert any(node in line for line in said), "each folder or volume that is deleted is named"
        assert up(cluster, Quiet()).health is Health.HEALTHY
        assert support.sql(cluster, "db1", "SELECT to_regclass('gone')") == [(None,)]


def test_ctrl_c_stops_clone_and_next_up_completes(folder: Path, runtime: str) -> None:
    cluster = support.make_project(folder / "shop", runtime=runtime)
    argv = endless_up.argv(cluster.project.root)
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(
                lambda: support.streaming(cluster).last_decision("db2").startswith("clone: "),
                deadline=60,
                pause=0.005,
                waiting_for="the clone to begin",
            )
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(30) == 130
    cloning = cluster.runtime.state("db2").state
    with support.running(cluster):  # runs `up` again
        assert cloning is not State.RUNNING
        support.await_health(cluster)
        data = data_of(cluster, "db2")
        left = [data, f"{data}.fence.room"]
        assert support.run_shell_on_node(cluster, "db2", 'ls -d "$PGDATA"*').splitlines() == left


def data_of(cluster: Cluster, node: str) -> str:
    return support.run_shell_on_node(cluster, node, 'echo "$PGDATA"').strip()


def test_log_read_does_not_wait_for_starting_node(
    shared: Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A log is complete only after the node has exited. The first check is faked: a real start cannot be timed."""
    cluster = shared
    with monkeypatch.context() as patch:
        assert isinstance(cluster.runtime, LocalRuntime)
        looks = chain([None], repeat(cluster.runtime.data.process("db2")))
        patch.setattr(type(cluster.runtime.data), "process", lambda *_: next(looks))
        with caplog.at_level(logging.DEBUG, logger="haop"):
            assert support.streaming(cluster).last_decision("db2").startswith("clone: ")
        assert "waited for the log of db2" in caplog.text, "the wait ended at its deadline"
