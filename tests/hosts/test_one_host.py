"""A Patroni cluster on one host: operator commands and access control."""

import http.client
import json
import platform
import re
import shutil
import ssl
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import psycopg
import pytest

from haop.cluster import Cluster
from haop.engines.patroni.engine import PatroniEngine
from haop.etcd import https
from haop.model.health import Health
from haop.model.server import Role
from haop.model.service import State
from haop.operations import status
from haop.operations.up import up
from haop.project import actor, guard_hold, load
from haop.system.clock import moment
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop, require_compose
from tests.hosts.support import doctor_findings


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


@pytest.mark.ci
def test_up_twice_changes_nothing(haop: Haop, shop: Cluster) -> None:
    before = containers(shop)
    assert len(before) == 5, "three nodes, a member of etcd, a watcher"
    done = haop("-C", str(shop.project.root), "up", "--yes")
    assert done.code == 0, done.err
    assert containers(shop) == before


@pytest.mark.parametrize("step", ["set up roles", "to stream"])
def test_up_restarts_a_node_that_stops_meanwhile(shop: Cluster, step: str) -> None:
    progress = support.StopNodeAtStep(shop, step)
    assert up(shop, progress).health is Health.HEALTHY
    assert progress.stopped


def test_last_primary_stays_primary_after_killed_down(shop: Cluster) -> None:
    """`haop down` was killed: the standbys have stopped, the primary is just about to.

    Patroni would promote a standby that lacks the last writes.
    """
    primary = support.primary_of(shop)
    guard_hold.pause(shop.project, None, guard_hold.DOWN)
    for node in shop.project.spec.nodes:
        if node.name != primary:
            shop.runtime.stop(node.name)
    support.sql(shop, primary, "CREATE TABLE late AS SELECT 1 AS n")
    progress = support.StopNodeAtStep(shop, "start db", primary)
    assert up(shop, progress).health is Health.HEALTHY
    assert progress.stopped
    assert support.sql(shop, primary, "SELECT n FROM late") == [(1,)]
    assert support.primary_of(shop) == primary


def test_stale_down_pause_does_not_restart_running_primary(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    now, primary = moment(), support.primary_of(shop)
    with monkeypatch.context() as then:
        then.setattr(guard_hold, "moment", lambda: replace(now, wall=now.wall - timedelta(days=1)))
        guard_hold.pause(shop.project, None, guard_hold.DOWN)
    started = support.sql(shop, primary, "SELECT pg_postmaster_start_time()")
    shop.runtime.stop(support.standby_of(shop))
    assert up(shop, support.Quiet()).health is Health.HEALTHY
    assert support.sql(shop, primary, "SELECT pg_postmaster_start_time()") == started


@pytest.mark.ci
def test_the_standbys_replay_what_the_primary_writes(haop: Haop, shop: Cluster) -> None:
    done = haop("-C", str(shop.project.root), "check")
    assert done.code == 0, done.out


@pytest.mark.ci
def test_a_switchover_moves_the_primary(haop: Haop, shop: Cluster) -> None:
    old = support.primary_of(shop)
    done = haop("-C", str(shop.project.root), "switchover", "--yes")
    assert done.code == 0, done.err
    assert support.primary_of(shop) != old
    support.await_health(shop)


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


def test_a_rolling_restart_ends_healthy(haop: Haop, shop: Cluster) -> None:
    before = {node.name: node.server.started_at for node in shop.engine.observe().reachable}
    done = haop("-C", str(shop.project.root), "restart", "--rolling", "--yes")
    assert done.code == 0, done.err
    after = {node.name: node.server.started_at for node in shop.engine.observe().reachable}
    assert all(after[name] > before[name] for name in before)
    assert status.observe(shop).health is Health.HEALTHY


def test_restart_starts_a_watcher_whose_files_have_changed(haop: Haop, shop: Cluster) -> None:
    (watcher,) = (name for name in shop.services() if name.startswith("watch-"))
    shop.runtime.amend(watcher, "watch.json", lambda text: f"{text}\n")
    done = haop("-C", str(shop.project.root), "restart", support.standby_of(shop))
    assert (done.code, shop.runtime.state(watcher).state) == (0, State.RUNNING), done.out + done.err


def test_standby_is_rebuilt(haop: Haop, shop: Cluster) -> None:
    standby = next(node for node in shop.engine.observe().reachable if node.server.role is Role.STANDBY)
    done = haop("-C", str(shop.project.root), "rebuild", standby.name, "--yes")
    assert done.code == 0, done.err
    support.await_health(shop)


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

    known = (second / ".env").read_text()
    lines = [
        f"{line}changed" if re.match("(POSTGRES|REPLICATION|DATABASE)_PASSWORD=", line) else line
        for line in known.splitlines()
    ]
    (second / ".env").write_text("\n".join(lines) + "\n")
    done = haop("-C", str(second), "up", "--yes")
    assert done.code == 0, done.err
    refused = haop("-C", str(first), "up", "--yes")
    assert (refused.code, "was changed on another machine" in refused.err) == (2, True), refused.err
    # The first operator copies the new .env, then reverts the passwords.
    for text in ((second / ".env").read_text(), known):
        (first / ".env").write_text(text)
        done = haop("-C", str(first), "up", "--yes")
        assert done.code == 0, done.err
    support.await_health(shop)


def test_proxy_routes_to_primary_and_closes_sessions_on_switchover(haop: Haop, shop: Cluster) -> None:
    root, config = str(shop.project.root), shop.project.root / "haop.toml"
    before, port = config.read_text(), support.free_ports(2)
    # The former name of [endpoint].
    config.write_text(before.replace("\n[patroni]\n", f"\n[patroni]\nproxy = {port}\n"))
    done = haop("-C", root, "up", "--yes")
    assert done.code == 0, done.err
    place = {"host": "127.0.0.1", "port": port, "autocommit": True}
    target: dict[str, Any] = {**shop.accounts.application.parameters(), **place}

    def reached() -> str:
        """The node behind the proxy; this fails until the proxy's first health check."""
        with psycopg.connect(**target) as link:
            row = link.execute("SELECT current_setting('port'), pg_is_in_recovery()").fetchone()
        assert row
        assert row[1] is False
        return next(node.name for node in shop.project.spec.nodes if str(node.port) == row[0])

    old = support.primary_of(shop)
    wait_until(lambda: succeeds(reached), deadline=20, waiting_for="the proxy to find the primary")
    assert reached() == old
    with psycopg.connect(**target) as kept:
        assert haop("-C", root, "switchover", "--yes").code == 0
        with pytest.raises(psycopg.OperationalError):
            kept.execute("SELECT pg_sleep(20)")
    wait_until(lambda: succeeds(reached), deadline=20, waiting_for="the proxy to find the new primary")
    assert reached() == support.primary_of(shop) != old
    config.write_text(f"{before}\n[endpoint]\nport = {port}\n")
    assert (done := haop("-C", root, "up", "--yes")).code == 0, done.err
    wait_until(lambda: succeeds(reached), deadline=20, waiting_for="the endpoint to listen")
    with psycopg.connect(**{**target, "port": port + 1}) as link:
        assert link.execute("SELECT pg_is_in_recovery()").fetchone() == (True,)
    config.write_text(before)
    assert haop("-C", root, "up", "--yes").code == 0
    assert len(containers(shop)) == 5, "the proxy is removed"


def succeeds(act: Callable[[], object]) -> bool:
    try:
        act()
    except psycopg.Error:
        return False
    return True


def test_cluster_lock_names_its_holder_to_a_second_operator(haop: Haop, shop: Cluster, tmp_path: Path) -> None:
    second = shutil.copytree(shop.project.root, tmp_path / "second")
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
    without_certificate = ssl.create_default_context(cafile=str(shop.project.state / "tls" / "ca.crt"))
    for port in ports:
        link = http.client.HTTPSConnection("127.0.0.1", port, context=without_certificate, timeout=5)
        with closing(link), pytest.raises((ssl.SSLError, ConnectionError)):
            request_health(link)


def request_health(link: http.client.HTTPSConnection) -> None:
    link.request("GET", "/health")
    link.getresponse()


def test_node_removed_from_haop_toml_is_pruned(haop: Haop, shop: Cluster) -> None:
    root = str(shop.project.root)
    if support.primary_of(shop) == "db3":
        assert haop("-C", root, "switchover", "--yes").code == 0
    config = shop.project.root / "haop.toml"
    before = config.read_text()
    node = re.search(r'\[\[nodes\]\]\nname = "db3"\n.*?\n\n', before, re.DOTALL)
    assert node
    config.write_text(before.replace(node[0], ""))
    done = haop("-C", root, "up", "--yes", "--prune")
    assert done.code == 0, done.err
    assert len(containers(shop)) == 4
    two = Cluster.of(load(shop.project.root))  # Patroni recreates the slot until its member key expires
    wait_until(lambda: not two.engine.observe().slot("db3"), deadline=60, pause=0.5, waiting_for="the end of its slot")
    config.write_text(before)
    assert haop("-C", root, "up", "--yes").code == 0
    support.await_health(shop)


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


def test_up_right_after_down_is_not_locked_out(haop: Haop, shop: Cluster) -> None:
    """`down` stops etcd with its lock still in it; `up` from the same folder may take that lock."""
    for command in ("down", "up"):
        done = haop("-C", str(shop.project.root), command, "--yes")
        assert done.code == 0, done.err
    assert status.observe(shop).health is Health.HEALTHY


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
