"""The lifecycle of a stack, with and without haop: reboots, fencing, first boot, health checks, init scripts."""

import gzip
import json
import os
import random
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import permutations, product
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.errors import ConnectionFailed
from haop.model.health import Health
from haop.model.service import State
from haop.model.status import Reachable
from haop.operations.render import refresh
from haop.project import load
from haop.system.waiting import wait_until
from tests import endless_up, support
from tests.compose import stacks
from tests.conftest import SOAK, Haop, both_majors

ROWS = [(42,)]


def insert_rows(cluster: Cluster, primary: str = "db1") -> None:
    support.sql(cluster, primary, "CREATE TABLE kept AS SELECT 42 AS answer")


def assert_rows_kept(cluster: Cluster) -> None:
    for node in cluster.engine.observe().reachable:
        assert support.sql(cluster, node.name, "SELECT answer FROM kept") == ROWS, node.name


@contextmanager
def assert_sole_primary(cluster: Cluster, name: str) -> Iterator[None]:
    """Poll every node's role during the block; no other node may be primary at any time."""
    own, over, seen = Cluster.of(cluster.project), threading.Event(), list[tuple[str, ...]]()

    def watch() -> None:
        while not over.is_set():
            seen.append(tuple(node.name for node in own.engine.observe().primaries))

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield
            # The block may have seen the primary before the polling thread did.
            wait_until(
                lambda: (name,) in seen or watching.done(), deadline=60, waiting_for=f"{name} to be seen as primary"
            )
        finally:
            over.set()
        watching.result()
    assert set(seen) <= {(), (name,)}


def settled(cluster: Cluster, name: str) -> bool:
    """Whether a started node accepts connections or has exited."""
    return isinstance(cluster.engine.observe().node(name), Reachable) or not stacks.running(cluster, name)


def cut_power(cluster: Cluster) -> None:
    containers = [stacks.container(cluster, name) for name in stacks.services(cluster)]
    alive = [name for name in containers if name in stacks.docker("ps", "--format", "{{.Names}}").split()]
    stacks.docker("kill", *alive)


def boot(cluster: Cluster, order: Sequence[str], *, one_by_one: bool) -> None:
    """Start containers as Docker does at boot: in any order, at once or one by one."""
    for name in order:
        stacks.docker("start", stacks.container(cluster, name))
        if one_by_one:
            wait_until(lambda name=name: settled(cluster, name), deadline=60, waiting_for=f"{name}")  # type: ignore[misc]


def fail_over(cluster: Cluster, haop: Haop) -> str:
    """Kill the primary's container, fail over, and return the new primary."""
    stacks.docker("kill", stacks.container(cluster, support.primary_of(cluster)))
    done = haop("-C", str(cluster.project.root), "failover", "--yes")
    assert done.code == 0, done.err
    return support.primary_of(cluster)


# --- Reboots


def test_a_pair_survives_a_power_cut_in_either_order(folder: Path, major: int) -> None:
    with stacks.up_and_running(folder / "shop", postgres=major) as cluster:
        insert_rows(cluster)
        for order, one_by_one in product(permutations(("db1", "db2")), (True, False)):
            print("order:", *order, "one by one" if one_by_one else "at once")
            cut_power(cluster)
            with assert_sole_primary(cluster, "db1"):
                boot(cluster, order, one_by_one=one_by_one)
                stacks.await_streaming(cluster, "db1", "db2")
            assert_rows_kept(cluster)


@pytest.mark.slow
def test_three_nodes_after_a_failover_survive_a_power_cut_in_any_order(folder: Path, haop: Haop) -> None:
    with stacks.up_and_running(folder / "shop", nodes=3) as cluster:
        insert_rows(cluster)
        primary = fail_over(cluster, haop)
        (other,) = {"db2", "db3"} - {primary}
        stacks.await_streaming(cluster, primary, other)
        every_order = list(permutations(stacks.nodes(cluster)))
        for order in random.sample(every_order, 3 if SOAK else 1):
            print("order, db1 fenced:", *order)
            cut_power(cluster)
            with assert_sole_primary(cluster, primary):
                boot(cluster, order, one_by_one=random.random() < 0.5)
                stacks.await_streaming(cluster, primary, other)
                stacks.await_exit(cluster, "db1")
            assert_rows_kept(cluster)
        assert haop("-C", "shop", "rejoin", "db1", "--yes").code == 0
        for order in every_order if SOAK else random.sample(every_order, 1):
            print("order:", *order)
            cut_power(cluster)
            with assert_sole_primary(cluster, primary):
                boot(cluster, order, one_by_one=random.random() < 0.5)
                stacks.await_streaming(cluster, primary, "db1", other)
            assert_rows_kept(cluster)


@pytest.mark.slow
def test_a_restart_of_each_container_changes_no_role(folder: Path) -> None:
    with stacks.up_and_running(folder / "shop", redis=True) as cluster:
        insert_rows(cluster)
        for name in ("db2", "db1", "redis"):
            with assert_sole_primary(cluster, "db1"):
                stacks.docker("restart", stacks.container(cluster, name))
                stacks.await_streaming(cluster, "db1", "db2")
                wait_until(lambda name=name: stacks.running(cluster, name), deadline=60, waiting_for=name)  # type: ignore[misc]
                assert stacks.inspect(cluster, name)["RestartCount"] == 0, stacks.log(cluster, name)[-500:]
        assert_rows_kept(cluster)
        assert "not properly shut down" not in stacks.log(cluster, "db1")
        support.await_health(cluster)


def test_compose_down_and_up_keep_roles_and_data(folder: Path, haop: Haop) -> None:
    with stacks.up_and_running(folder / "shop") as cluster:
        insert_rows(cluster)
        fail_over(cluster, haop)
        assert haop("-C", "shop", "rejoin", "db1", "--yes").code == 0
        stacks.compose(cluster, "down")
        with assert_sole_primary(cluster, "db2"):
            stacks.compose(cluster, "up", "--detach")
            stacks.await_streaming(cluster, "db2", "db1")
        assert_rows_kept(cluster)


@pytest.mark.parametrize("new", [True, False], ids=["new", "reboot"])
@pytest.mark.sampled(cases="reboot")
def test_up_waits_for_a_stack_that_is_already_starting(folder: Path, new: bool) -> None:
    """An operator logs in after a power cut, and types `haop up` at once."""
    with stacks.cleaned_up(support.make_project(folder / "shop", runtime="compose")) as cluster:
        refresh(cluster)
        if not new:
            stacks.up(cluster)
            cut_power(cluster)
        stacks.compose(cluster, "up", "--detach")
        assert stacks.up(cluster).health is Health.HEALTHY


# --- Fencing


def test_fenced_primary_refuses_to_start_until_rejoin(folder: Path, haop: Haop) -> None:
    with stacks.up_and_running(folder / "shop") as cluster:
        insert_rows(cluster)
        assert fail_over(cluster, haop) == "db2"
        assert stacks.restart_policy(cluster, "db1") == "no"
        with assert_sole_primary(cluster, "db2"):
            stacks.docker("start", stacks.container(cluster, "db1"))
            stacks.await_exit(cluster, "db1")
        assert "refuse: fenced" in stacks.log(cluster, "db1")
        output = haop("-C", "shop", "status")
        assert output.code == 3
        assert "db1 does not answer: fenced" in output.out

        stacks.compose(cluster, "down")
        with assert_sole_primary(cluster, "db2"):
            stacks.compose(cluster, "up", "--detach")
            wait_until(lambda: "refuse: fenced" in stacks.log(cluster, "db1"), deadline=60, waiting_for="db1 to refuse")
            wait_until(lambda: cluster.engine.observe().primary, deadline=60, waiting_for="db2")
        wait_until(
            lambda: "db1 does not answer: fenced" in haop("-C", "shop", "status").out,
            deadline=60,
            waiting_for="status to say that db1 is fenced",
        )

        done = haop("-C", "shop", "rejoin", "db1", "--yes")
        assert done.code == 0, done.err
        stacks.await_streaming(cluster, "db2", "db1")
        assert stacks.restart_policy(cluster, "db1") == "unless-stopped"
        assert haop("-C", "shop", "status").code == 0
        assert_rows_kept(cluster)


# --- Without haop


def redis_reply(port: int, *commands: str) -> str:
    with socket.create_connection(("127.0.0.1", port), timeout=10) as link, link.makefile("rwb") as stream:
        answer = ""
        for command in commands:
            stream.write(f"{command}\r\n".encode())
            stream.flush()
            answer = stream.readline().decode().strip()
        return answer


@pytest.mark.parametrize("durability", ["async", "sync"])
@pytest.mark.sampled(cases="\\[sync")
def test_a_new_cluster_boots_without_haop_and_up_finds_nothing_to_do(folder: Path, haop: Haop, durability: str) -> None:
    name, port = f"boot{random.randrange(10**6)}", support.free_ports(2)
    made = haop(
        "init", "shop", "--name", name, "--runtime", "compose", "--durability", durability, "--first-port", str(port)
    )
    assert made.code == 0, made.err
    support.add_special_characters(folder / "shop")
    assert haop("-C", "shop", "render").code == 0
    cluster = Cluster.of(load(folder / "shop"))
    spec, own = cluster.project.spec, cluster.secrets
    redis = spec.sidecars["redis"]
    with stacks.cleaned_up(cluster):
        stacks.compose(cluster, "up", "--detach")
        wait_until(lambda: answers(cluster, "db1"), deadline=stacks.SECONDS, waiting_for="db1 to answer")
        stacks.await_streaming(cluster, "db1", "db2")

        roles = support.sql(cluster, "db1", "SELECT rolname, rolsuper, rolreplication FROM pg_roles WHERE rolcanlogin")
        wanted = {own.replication_user: (False, True), own.rewind_user: (False, False)}
        wanted |= {own.monitor_user: (False, False), "app": (False, False), "postgres": (True, True)}
        assert {role: (superuser, replication) for role, superuser, replication in roles} == wanted
        with support.connect(cluster, "db1", cluster.accounts.application) as link:
            link.execute("CREATE TABLE mine AS SELECT 42 AS answer")
            assert link.execute("SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = 'app'").fetchall() == [
                ("app",)
            ]
        confirming = support.sql(cluster, "db1", "SHOW synchronous_standby_names")
        assert confirming == ([('ANY 1 ("db2")',)] if durability == "sync" else [("",)])
        assert redis_reply(redis.port, "PING").startswith("-NOAUTH")
        assert redis_reply(redis.port, f"AUTH {own.values['REDIS_PASSWORD']}", "PING") == "+PONG"

        before = stacks.start_times(cluster)
        done = haop("-C", "shop", "up")
        assert done.code == 0, done.err
        assert f"{name} is healthy" in done.out
        assert stacks.start_times(cluster) == before


def answers(cluster: Cluster, node: str) -> bool:
    try:
        return bool(support.sql(cluster, node, "SELECT 1"))
    except ConnectionFailed:
        return False


# --- Health checks


def health(cluster: Cluster, node: str) -> tuple[str, str]:
    """Docker's health status, and the output of the last check."""
    found = stacks.inspect(cluster, node)["State"]["Health"]
    return found["Status"], found["Log"][-1]["Output"].strip() if found["Log"] else ""


def await_health(cluster: Cluster, node: str, word: str, output: str) -> None:
    wait_until(
        lambda: health(cluster, node) == (word, output),
        deadline=stacks.SECONDS,
        pause=0.5,
        waiting_for=f"{node} to be {word}: {output}",
    )


def assert_killed_health_check_is_harmless(cluster: Cluster) -> None:
    """Docker kills only the check's shell. The exit of its children is no crash."""
    slow = """mkdir /tmp/slow; real=$(command -v psql)
        printf '#!/bin/sh\\nsleep 1\\nexec %s "$@"\\n' "$real" >/tmp/slow/psql
        chmod +x /tmp/slow/psql; PG_MAJOR= PATH=/tmp/slow:$PATH sh /etc/haop/health.sh & sleep 0.5; kill -9 $!; wait"""
    with support.connect(cluster, "db1", cluster.accounts.admin) as connection:
        stacks.execute(cluster, "db1", slow, user="postgres")
        wait_until(
            lambda: "health.sh" not in stacks.docker("top", stacks.container(cluster, "db1")),
            deadline=stacks.SECONDS,
            waiting_for="the end of what is left of the check",
        )
        assert connection.execute("SELECT 1").fetchone() == (1,)


def test_health_check_reports_role_and_fails_without_streaming(folder: Path) -> None:
    with stacks.up_and_running(folder / "shop") as cluster:
        await_health(cluster, "db1", "healthy", "primary")
        await_health(cluster, "db2", "healthy", "standby, streaming")
        assert_killed_health_check_is_harmless(cluster)
        support.sql(cluster, "db1", "CREATE TABLE kept (answer int)")
        there = "SELECT 1 WHERE to_regclass('kept') IS NOT NULL"
        wait_until(
            lambda: support.sql(cluster, "db2", there), deadline=stacks.SECONDS, waiting_for="the table to arrive"
        )
        support.containers(cluster).cut("db2", clients=False)
        await_health(cluster, "db2", "unhealthy", "standby, not streaming")
        support.sql(cluster, "db1", "INSERT INTO kept VALUES (42)")
        assert support.sql(cluster, "db1", "SELECT answer FROM kept") == ROWS
        assert support.sql(cluster, "db2", "SELECT answer FROM kept") == []
        assert health(cluster, "db1") == ("healthy", "primary")
        support.containers(cluster).reconnect("db2")
        wait_until(
            lambda: support.sql(cluster, "db2", "SELECT answer FROM kept") == ROWS,
            deadline=stacks.SECONDS,
            waiting_for="the row to arrive",
        )
        await_health(cluster, "db2", "healthy", "standby, streaming")


# --- Init scripts


def with_scripts(cluster: Cluster, scripts: dict[str, bytes]) -> Cluster:
    (home := cluster.project.root / "initdb.d").mkdir()
    for name, text in scripts.items():
        (home / name).write_bytes(text)
    config = cluster.project.root / "haop.toml"
    config.write_text(config.read_text().replace("# init_scripts =", "init_scripts ="))
    return Cluster.of(load(cluster.project.root))


SCRIPTS = {
    "1.sql": b"CREATE TABLE ran (script text, place text, host text DEFAULT ''); "
    b"INSERT INTO ran VALUES ('sql', current_database())",
    "2.sh": b'set -e\npsql -v ON_ERROR_STOP=1 --username "$POSTGRES_USER" --dbname "$POSTGRES_DB" <<SQL\n'
    b"INSERT INTO ran VALUES ('sh', current_database(), '$(hostname)')\nSQL\n",
    "3.sql.gz": gzip.compress(b"INSERT INTO ran VALUES ('gz', current_database());\n"),
    "README": b"this is no script\n",
}


def test_init_scripts_run_once_on_the_first_node_in_the_applications_database(folder: Path, major: int) -> None:
    wanted = [("gz", "shop", ""), ("sh", "shop", "db1"), ("sql", "shop", "")]
    with stacks.up_and_running(folder / "shop", lambda made: with_scripts(made, SCRIPTS), postgres=major) as cluster:
        for _ in range(2):
            for node in ("db1", "db2"):
                assert support.sql(cluster, node, "SELECT * FROM ran ORDER BY script", database="shop") == wanted
            stacks.compose(cluster, "down")
            stacks.up(cluster)


# A server that is killed with its container leaves a lock file, whose PID exists again at the next start.
STALE = b"echo 1 >/var/run/postgresql/.s.PGSQL.5432.lock"


@pytest.mark.parametrize(("script", "bad", "good"), [
    ("7.sql", b"\\! " + STALE + b"\nSELECT 1 FROM nowhere;", b"CREATE TABLE done ();"),
    ("7.sh", STALE + b"\nexit 3", b'psql -U postgres -d "$POSTGRES_DB" -c "CREATE TABLE done ()"'),
], ids=["sql", "sh"])  # fmt: skip
@pytest.mark.sampled(cases="sql]")
def test_failed_init_script_is_reported_and_up_completes_after_fix(
    folder: Path, haop: Haop, script: str, bad: bytes, good: bytes
) -> None:
    cluster = with_scripts(support.make_project(folder / "shop", runtime="compose"), {**SCRIPTS, script: bad})
    with stacks.cleaned_up(cluster):
        failed = haop("-C", "shop", "up")
        assert failed.code == 1
        assert f"the init script /docker-entrypoint-initdb.d/{script} failed" in failed.err
        (cluster.project.root / "initdb.d" / script).write_bytes(good)
        done = haop("-C", "shop", "up")
        assert done.code == 0, done.err
        assert support.sql(cluster, "db2", "SELECT count(*) FROM ran", database="shop") == [(3,)]
        assert support.sql(cluster, "db2", "SELECT count(*) FROM done", database="shop") == [(0,)]


# --- Stops and interruptions


def commands(cluster: Cluster, node: str) -> str:
    return stacks.docker("top", stacks.container(cluster, node), "-eo", "pid,args")


def assert_stops_without_sigkill(cluster: Cluster, node: str) -> None:
    """Expect the exit code of the script's trap; SIGKILL after the grace period would give 137."""
    stacks.docker("stop", "--time", "60", stacks.container(cluster, node))
    assert stacks.inspect(cluster, node)["State"]["ExitCode"] == 143


def test_node_waiting_for_primary_stops_without_sigkill(folder: Path) -> None:
    with stacks.cleaned_up(support.make_project(folder / "shop", runtime="compose")) as cluster:
        stacks.compose(cluster, "up", "--detach", "db2")
        wait_until(lambda: "sleep 1" in commands(cluster, "db2"), deadline=60, waiting_for="db2 to wait")
        assert_stops_without_sigkill(cluster, "db2")


@pytest.mark.slow
def test_node_cloning_from_hung_primary_stops_without_sigkill(folder: Path) -> None:
    with stacks.up_and_running(folder / "shop") as cluster:
        support.sql(cluster, "db1", "CREATE TABLE large AS SELECT repeat('x', 500) FROM generate_series(1, 300000)")
        stacks.docker("rm", "--force", stacks.container(cluster, "db2"))
        stacks.docker("volume", "rm", f"{cluster.project.spec.name}_db2")
        stacks.compose(cluster, "up", "--detach", "--no-deps", "db2")
        wait_until(
            lambda: "pg_basebackup -D" in commands(cluster, "db2"), deadline=60, pause=0.001, waiting_for="db2 to clone"
        )
        stacks.docker("pause", stacks.container(cluster, "db1"))
        assert "pg_basebackup -D" in commands(cluster, "db2")
        assert_stops_without_sigkill(cluster, "db2")
        stacks.docker("unpause", stacks.container(cluster, "db1"))
        assert stacks.up(cluster).health is Health.HEALTHY
        assert support.sql(cluster, "db2", "SELECT count(*) FROM large") == [(300000,)]


def exists(kind: str, name: str) -> bool:
    return stacks.try_docker(kind, "inspect", name).returncode == 0


@pytest.mark.parametrize("moment", ["creating", "initialising", "cloning"])
@pytest.mark.sampled(cases="initialising")
def test_next_up_completes_after_ctrl_c(folder: Path, moment: str) -> None:
    cluster = support.make_project(folder / "shop", runtime="compose")
    name = cluster.project.spec.name

    def reached() -> bool:
        if moment == "creating":
            return exists("network", name)
        node = {"initialising": "db1", "cloning": "db2"}[moment]
        return exists("container", stacks.container(cluster, node)) and stacks.running(cluster, node)

    with stacks.cleaned_up(cluster):
        argv = endless_up.argv(cluster.project.root)
        # Ctrl-C reaches the terminal's whole process group, including `docker compose`.
        with subprocess.Popen(
            argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
        ) as process:
            try:
                wait_until(reached, deadline=60, pause=0.001, waiting_for=moment)
            finally:
                os.killpg(process.pid, signal.SIGINT)
            output, _ = process.communicate(timeout=120)
        assert process.returncode == 130, output
        assert "Traceback" not in output
        assert "interrupted" in output
        if moment == "cloning":
            assert cluster.runtime.state("db2").state is not State.RUNNING
        assert stacks.up(cluster).health is Health.HEALTHY


def test_stop_right_after_start_needs_no_sigkill(folder: Path) -> None:
    """PID 1 ignores signals until it installs a handler; a stop would then end in SIGKILL after two minutes."""
    with stacks.up_and_running(folder / "shop") as cluster:
        for _ in range(5):
            cluster.runtime.stop("db2")
            cluster.runtime.start(cluster.services()["db2"])
            cluster.runtime.stop("db2", seconds=30)
            ended = stacks.inspect(cluster, "db2")["State"]["ExitCode"]
            assert ended in {0, 130, 143}, "it was killed"  # 130: the signal hit a program that had no handler yet
        assert stacks.up(cluster).health is Health.HEALTHY


# --- Volumes and names


@both_majors
def test_volumes_are_named_and_mounted_where_the_image_expects(folder: Path, major: int) -> None:
    mount = {15: "/var/lib/postgresql/data", 18: "/var/lib/postgresql"}[major]
    with stacks.up_and_running(folder / "shop", postgres=major, redis=True) as cluster:
        name = cluster.project.spec.name
        wanted = {node: {mount: f"{name}_{node}", "/var/lib/haop": f"{name}_cluster"} for node in ("db1", "db2")}
        wanted["redis"] = {"/data": f"{name}_redis"}
        for service, volumes in wanted.items():
            mounts = [it for it in stacks.inspect(cluster, service)["Mounts"] if it["RW"]]
            assert {it["Destination"]: it["Name"] for it in mounts} == volumes
        data = stacks.execute(cluster, "db1", 'test -s "$PGDATA/PG_VERSION" && printf %s "$PGDATA"')
        assert data == {15: f"{mount}/pgdata", 18: f"{mount}/18/docker"}[major]


def has_arrived(cluster: Cluster, table: str) -> bool:
    return support.sql(cluster, "db2", f"SELECT to_regclass('{table}') IS NOT NULL") == [(True,)]


@pytest.mark.slow
def test_two_clusters_run_side_by_side(folder: Path, haop: Haop) -> None:
    with stacks.up_and_running(folder / "one") as one, stacks.up_and_running(folder / "two") as two:
        assert one.project.spec.name != two.project.spec.name
        for cluster in (one, two):
            support.sql(cluster, "db1", f"CREATE TABLE kept AS SELECT '{cluster.project.spec.name}' AS name")
        for cluster in (one, two):
            wait_until(partial(has_arrived, cluster, "kept"), deadline=30, waiting_for="the standby")
            assert support.sql(cluster, "db2", "SELECT name FROM kept") == [(cluster.project.spec.name,)]
            system = {node.server.system_identifier for node in cluster.engine.observe().reachable}
            assert len(system) == 1
        before = stacks.start_times(two)
        assert haop("-C", "one", "down", "--volumes", "--yes").code == 0
        assert stacks.leftovers(one.project.spec.name) == []
        assert stacks.start_times(two) == before
        assert json.loads(haop("-C", "two", "status", "--json").out)["health"] == "healthy"
