"""A Patroni cluster on one host: operator commands and access control."""

import http.client
import json
import platform
import re
import shutil
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from haop.clients.etcd import https
from haop.core.cluster import Cluster
from haop.core.engines.patroni.engine import PatroniEngine
from haop.core.operations import desired_configuration, status
from haop.core.operations.apply import apply
from haop.core.operations.up import up
from haop.core.project import actor, guard_hold, known_folders, load, toml_text
from haop.core.state.records.failover import PAUSE_DOWN
from haop.model.health import Health
from haop.model.service import State
from haop.system.programs import run
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop, require_compose
from tests.core.hosts.support import doctor_findings
from tests.diagnostics.machine import listed_alone


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime="hosts", nodes=3)) as cluster,
    ):
        yield cluster


def containers(cluster: Cluster) -> dict[str, str]:
    """The cluster's containers with their start times."""
    label = f"label=com.docker.compose.project={cluster.project.spec.name}"
    listed = run(("docker", "ps", "--no-trunc", "--filter", label, "--format", "{{.ID}}")).stdout.split()
    details = json.loads(run(("docker", "inspect", *listed)).stdout)
    return {each["Name"]: each["State"]["StartedAt"] for each in details}


def test_up_twice_changes_nothing(haop: Haop, shop: Cluster) -> None:
    before = containers(shop)
    assert len(before) == 5, "three nodes, a member of etcd, a watcher"
    done = haop("-C", str(shop.project.root), "up", "--yes")
    assert done.code == 0, done.err
    assert containers(shop) == before


def test_list_knows_the_cluster_by_its_remembered_folder(shop: Cluster) -> None:
    assert shop.project.root in known_folders.read()
    found = listed_alone(shop.project.root)
    assert (found.step, found.health, found.needs_up, found.folder_problem) == ("hosts", "healthy", False, None)


def test_last_primary_stays_primary_after_killed_down(shop: Cluster) -> None:
    """`haop down` was killed: the standbys have stopped, the primary is just about to.

    Patroni would promote a standby that lacks the last writes.
    """
    primary = support.primary_of(shop)
    guard_hold.pause(shop.project, None, PAUSE_DOWN)
    for node in shop.project.spec.nodes:
        if node.name != primary:
            shop.runtime.stop(node.name)
    support.sql(shop, primary, "CREATE TABLE late AS SELECT 1 AS n")
    progress = support.StopNodeAtStep(shop, "start db", primary)
    assert up(shop, progress).health is Health.HEALTHY
    assert progress.stopped
    assert support.sql(shop, primary, "SELECT n FROM late") == [(1,)]
    assert support.primary_of(shop) == primary


@pytest.mark.ci
def test_the_standbys_replay_what_the_primary_writes(haop: Haop, shop: Cluster) -> None:
    done = haop("-C", str(shop.project.root), "check")
    assert done.code == 0, done.out


@pytest.mark.ci
def test_killed_primary_fails_over_before_its_lease_expires(haop: Haop, shop: Cluster) -> None:
    """This cluster is asynchronous, and Patroni salvages no WAL. `test_catalogue.py` shows that sync loses nothing."""
    old, config = support.primary_of(shop), shop.project.root / "haop.toml"
    before, deleted = config.read_text(), deleted_leader_keys(shop)
    config.write_text(before.replace("lost_writes = 0 ", "lost_writes = 1000 "))
    try:
        done = haop("-C", str(shop.project.root), "drill", "run", "kill", "--yes", "--json")
    finally:
        config.write_text(before)
        haop("-C", str(shop.project.root), "acknowledge")  # the lost commits, if there are any
    report = json.loads(done.out)
    assert (done.code, report["reasons"]) == (0, [])
    assert (report["old_primary"], report["promoted_by"]) == (old, "patroni")
    assert deleted_leader_keys(shop) == deleted + 1, "the watcher can delete only a key that has not expired"


def deleted_leader_keys(cluster: Cluster) -> int:
    watchers = [name for name in cluster.services() if name.startswith("watch-")]
    return sum("its key is deleted" in line.message for line in cluster.runtime.logs(watchers))


def test_killed_node_starts_although_its_lock_files_name_living_processes(shop: Cluster) -> None:
    """Patroni makes PostgreSQL ignore only the ID in postmaster.pid, not another one in the socket's lock file."""
    node = support.standby_of(shop)
    as_thread = """patroni=$(cut -d ' ' -f 1 /proc/1/task/1/children)
        sed -i "1s/.*/$((patroni + 3))/" /var/run/postgresql/.s.PGSQL.*.lock"""
    shop.runtime.containers(node).execute(node, "sh", "-ec", as_thread)
    shop.runtime.kill(node)
    shop.runtime.start(shop.services()[node])
    support.await_health(shop)


def test_a_rolling_restart_ends_healthy(haop: Haop, shop: Cluster) -> None:
    before = {node.name: node.server.started_at for node in shop.engine.observe().reachable}
    done = haop("-C", str(shop.project.root), "restart", "--rolling", "--yes")
    assert done.code == 0, done.out + done.err
    after = {node.name: node.server.started_at for node in shop.engine.observe().reachable}
    assert all(after[name] > before[name] for name in before)
    assert status.observe(shop).health is Health.HEALTHY


def test_restart_starts_a_watcher_whose_files_have_changed(haop: Haop, shop: Cluster) -> None:
    (watcher,) = (name for name in shop.services() if name.startswith("watch-"))
    shop.runtime.amend(watcher, "watch.json", lambda text: f"{text}\n")
    done = haop("-C", str(shop.project.root), "restart", support.standby_of(shop))
    assert (done.code, shop.runtime.state(watcher).state) == (0, State.RUNNING), done.out + done.err


def test_second_operator_joins_and_first_cannot_revert_passwords(haop: Haop, shop: Cluster, tmp_path: Path) -> None:
    """Each operator has a project folder; the second starts with only the files in git."""
    first, second = shop.project.root, tmp_path / "clone"
    second.mkdir()
    shutil.copy(first / "haop.toml", second)
    assert haop("-C", str(second), "status").code == 2, "status needs .env"
    joined = haop("-C", str(second), "join")
    assert joined.code == 0, joined.err
    assert (second / ".env").read_text() == (first / ".env").read_text()
    assert {path.stat().st_mode & 0o777 for path in (second / ".env", second / ".haop" / "tls" / "ca.key")} == {0o600}
    assert haop("-C", str(second), "join").code == 2, "already joined"
    assert haop("-C", str(second), "status").code == 0

    newer = toml_text.with_key((first / "haop.toml").read_text(), "postgres.parameters", "work_mem", "7MB")
    with support.replaced_text(first / "haop.toml", newer):
        assert (done := haop("-C", str(first), "up", "--yes")).code == 0, done.err
    assert load(second).spec.parameters["work_mem"] == "7MB"
    stale = haop("-C", str(second), "status", "--json")
    messages = [each["message"] for each in json.loads(stale.out)["findings"] if each["code"] == "not-applied"]
    assert (stale.code, messages) == (
        0,
        ["changed in the folder, and not applied: postgres.parameters.work_mem (removed)"],
    )

    known = (second / ".env").read_text()
    lines = [
        f"{line}changed" if re.match("(POSTGRES|REPLICATION|DATABASE)_PASSWORD=", line) else line
        for line in known.splitlines()
    ]
    (second / ".env").write_text("\n".join(lines) + "\n")
    done = haop("-C", str(second), "up", "--yes")
    assert done.code == 0, done.err
    stale = haop("-C", str(first), "status")
    assert (stale.code, "was changed on another machine" in stale.out) == (0, True), stale
    for _ in range(2):  # as in a restore; the second time, its own applied copy has the new passwords
        apply(Cluster.of(desired_configuration.applied_project(first)), NO_PROGRESS)
    refused = haop("-C", str(first), "up", "--yes")
    assert (refused.code, "was changed on another machine" in refused.err) == (2, True), refused.err
    # The first operator copies the new .env, then reverts the passwords.
    for text in ((second / ".env").read_text(), known):
        (first / ".env").write_text(text)
        done = haop("-C", str(first), "up", "--yes")
        assert done.code == 0, done.err
    support.await_health(shop)


def test_cluster_lock_names_its_holder_to_a_second_operator(haop: Haop, shop: Cluster, tmp_path: Path) -> None:
    second = shutil.copytree(shop.project.root, tmp_path / "second")
    assert haop("-C", str(second), "join", "--take-over").code == 0
    assert isinstance(shop.engine, PatroniEngine)
    lock = shop.engine.shared_lock("switchover")
    assert lock.acquire()
    try:
        refused = haop("-C", str(second), "up", "--yes")
        assert refused.code == 2
        assert "`haop switchover` has been running on this cluster since" in refused.err
        assert f"{actor()} on {platform.node()}" in refused.err
        assert haop("-C", str(second), "status").code == 0, "status needs no lock"
    finally:
        lock.release()


def test_doctor_finds_patroni_config_drift_and_up_reverts_it(haop: Haop, shop: Cluster) -> None:
    root, primary = str(shop.project.root), support.primary_of(shop)
    assert isinstance(shop.engine, PatroniEngine)

    def found() -> set[str]:
        return {code for code, _ in doctor_findings(haop, shop)}

    assert not found() & {"patroni-settings", "timeline-unknown"}
    slow = {"loop_wait": 10, "retry_timeout": 10, "failsafe_mode": False}
    shop.engine.request(primary, "/config", slow, method="PATCH")
    support.run_shell_on_node(shop, primary, "sed -i '/^local *replication/d' \"$PGDATA/pg_hba.conf\"")
    support.sql(shop, primary, "SELECT pg_reload_conf()")
    assert found() >= {"patroni-settings", "timeline-unknown"}
    assert haop("-C", root, "up", "--yes").code == 0
    wait_until(
        lambda: not found() & {"patroni-settings", "timeline-unknown"},
        deadline=30,
        pause=1,
        waiting_for="both to be set again",
    )


@pytest.mark.ci
def test_etcd_and_patroni_require_a_client_certificate(shop: Cluster) -> None:
    places = shop.project.spec.hosts
    assert places
    ports = [places.etcd_port, places.etcd_port + 1, *(https.port_of(node) for node in shop.project.spec.nodes)]
    without_certificate = ssl.create_default_context(cafile=str(shop.project.dot_haop / "tls" / "ca.crt"))
    for port in ports:
        link = http.client.HTTPSConnection("127.0.0.1", port, context=without_certificate, timeout=5)
        with closing(link), pytest.raises((ssl.SSLError, ConnectionError)):
            request_health(link)


def request_health(link: http.client.HTTPSConnection) -> None:
    link.request("GET", "/health")
    link.getresponse()


def test_pause_ends_by_itself(haop: Haop, shop: Cluster) -> None:
    def is_paused() -> bool:
        return "guard-paused" in {finding.code for finding in status.observe(shop).findings}

    assert haop("-C", str(shop.project.root), "guard", "pause", "--for", "10s").code == 0
    assert is_paused()
    wait_until(lambda: not is_paused(), deadline=60, pause=1, waiting_for="the end of the pause")


def test_sole_etcd_member_cannot_move_while_running(haop: Haop, shop: Cluster) -> None:
    config = shop.project.root / "haop.toml"
    before = config.read_text()
    config.write_text(re.sub(r"(\[etcd\].*?\nport = )\d+", rf"\g<1>{support.free_ports(2)}", before, flags=re.DOTALL))
    done = haop("-C", str(shop.project.root), "up", "--yes")
    config.write_text(before)
    assert (done.code, "etcd would have no majority" in done.err) == (2, True), done.err
    assert status.observe(shop).health is Health.HEALTHY


def test_a_setting_that_postgresql_rejects_changes_nothing(haop: Haop, shop: Cluster) -> None:
    config = shop.project.root / "haop.toml"
    before = config.read_text()
    config.write_text(re.sub(r"(\[postgres.parameters\].*\n)", r'\1work_mem = "much"\n', before))
    done = haop("-C", str(shop.project.root), "up", "--yes")
    config.write_text(before)
    assert (done.code, "PostgreSQL rejects its settings" in done.err) == (2, True), done.err


@pytest.mark.ci
def test_no_password_is_exposed(shop: Cluster, tmp_path: Path) -> None:
    secrets = shop.secrets
    passwords = {secrets.postgres_password, secrets.database_password, secrets.replication_password}
    label = f"label=com.docker.compose.project={shop.project.spec.name}"
    listed = run(("docker", "ps", "--filter", label, "--format", "{{.ID}}")).stdout.split()
    seen = run(("docker", "inspect", *listed)).stdout + run(("ps", "-eww", "-o", "args")).stdout
    seen += "".join(done.stdout + done.stderr for done in (run(("docker", "logs", each)) for each in listed))
    seen += "".join(path.read_text() for path in shop.project.stack.rglob("*") if path.is_file())
    assert "patroni" in seen
    assert not [password for password in passwords if password in seen]
