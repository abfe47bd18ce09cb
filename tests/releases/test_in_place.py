"""The running clusters of a release fail over, alert and archive after pip has replaced haop, also before `haop up`."""

import re
import subprocess
from contextlib import contextmanager

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.stacks import docker
from tests.guard.conftest import await_primary, await_watching, guard_log
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import docker_bridge_address
from tests.releases.clusters import healthy_primary, rows, write
from tests.releases.versions import CURRENT, FIFTH, LAST, append, baseline_exit_code, project_of, released, start
from tests.steps.follow.pair import Machine, ssh_to_here

pytestmark = pytest.mark.timeout(1500)


@pytest.mark.parametrize(
    ("runtime", "commit"),
    [("local", LAST), ("compose", FIFTH), ("compose", LAST)],  # on processes, both guards import the same module late
    indirect=["runtime"],
)
def test_cluster_fails_over_alerts_and_archives_before_and_after_up(runtime, commit):
    """The guard is a process, whose files pip replaces. In the next test it is a service, which has a copy of them."""
    address = docker_bridge_address() if runtime == "compose" else "127.0.0.1"
    with Receiver(address).running() as receiver, released(commit) as old, project_of(old, runtime) as project:
        config = project / "haop.toml"
        text = re.sub(r"(?m)^fsync = .*\n", "", config.read_text())  # it would raise an alert
        config.write_text(text.replace("service = true", "service = false"))
        append(config, "[notify]")
        append(project / ".env", f"NOTIFY_URLS={receiver.url}")
        start(old, project)
        await_watching(cluster := Cluster.of(load(project)))
        assert not cluster.project.spec.guard_is_service
        support.sql(cluster, "db2", "SELECT pg_wal_replay_pause()")  # so that the failover needs a rare query
        write(old, project, 1, 10)

        old.upgrade_in_place()
        cluster.runtime.kill("db1")
        await_failover(cluster, "db1")
        await_message(receiver, "db2 is the primary now")
        assert_written_and_archived(project, 11, 20)
        assert "Traceback" not in guard_log(cluster)

        healthy_primary(project, "up", "--yes")
        await_watching(cluster := Cluster.of(load(project)))
        receiver.messages.clear()
        cluster.runtime.kill(primary := support.primary_of(cluster))
        await_message(receiver, f"{await_failover(cluster, primary)} is the primary now")
        assert_written_and_archived(project, 21, 30)


@pytest.mark.parametrize("commit", [FIFTH, LAST])
def test_pair_fails_over_and_hands_over_before_and_after_up(commit, folder):
    with ssh_to_here(folder) as gateway, released(commit) as old, project_of(old, "compose") as project:
        first, second = Machine(project), Machine(project.with_name(f"{project.name}-2"))
        first.python = second.python = old.python
        start(old, project)
        assert first.cluster.project.spec.guard_is_service
        support.sql(first.cluster, "db1", "CREATE TABLE public.notes AS SELECT 'first' AS note")
        second.folder.mkdir()
        with cleaned_up_follower(second):
            second.haop("follow", f"ssh://ops@{gateway}{project}", "--port", str(support.free_ports(2)), "--yes")

            old.upgrade_in_place()
            assert_follows_a_failover(first, second)
            second.haop("promote", "--yes")
            assert_follows_with_new_links(second, first)

            for machine in (first, second):
                CURRENT.run(machine.folder, "up", "--yes", code=baseline_exit_code(machine.folder))
            assert_follows_a_failover(second, first)


@pytest.mark.quick
@pytest.mark.parametrize("commit", [FIFTH, LAST])
def test_links_script_of_a_release_and_of_this_checkout_start_the_same_module(commit):
    """Either script can meet the other one's code: `stack/` and `haop.zip` are written one after the other."""
    with released(commit) as old:
        scripts = [(each.root / "templates/follow/link.sh.j2").read_text() for each in (old, CURRENT)]
        assert [script.split()[-1] for script in scripts] == ["haop.follow.link"] * 2
        old.upgrade_in_place()
        subprocess.run((old.python, "-P", "-c", "from haop.follow.link import main"), check=True)


@contextmanager
def cleaned_up_follower(machine):
    try:
        yield
    finally:
        if (machine.folder / "haop.toml").exists():
            support.destroy(Cluster.of(machine.cluster.project.whole))


def assert_follows_a_failover(source, follower):
    await_watching(cluster := source.cluster)
    cluster.runtime.kill(primary := support.primary_of(cluster))
    await_failover(cluster, primary)
    source.write(f"{source.folder.name} failed over")
    follower.await_notes(source.notes())


def assert_follows_with_new_links(source, follower):
    """A link reads its script and its code only when it starts."""
    docker("restart", source.container("link"), follower.container("link"))
    source.write("handed over")
    follower.await_notes(source.notes())


def await_failover(cluster, former):
    """Wait until the guard has replaced the former primary and rejoined it, and return the new primary."""
    primary = await_primary(cluster, but=former)
    wait_until(
        lambda: cluster.engine.observe().streams(former), deadline=120, pause=0.5, waiting_for=f"the rejoin of {former}"
    )
    return primary


def await_message(receiver, text):
    try:
        wait_until(lambda: text in "\n".join(receiver.titles()), deadline=120, pause=0.5, waiting_for=repr(text))
    finally:
        print(receiver.titles())


def assert_written_and_archived(project, first, last):
    write(CURRENT, project, first, last)
    assert rows(project) == [*range(1, last + 1)]
    assert f" has {last} rows" in CURRENT.run(project, "restore", "--table", "ledger", "--latest").out
