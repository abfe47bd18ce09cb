"""An application that connects to the single-address endpoint: which features work, and the cost of a failure."""

import json
import os
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress

import psutil
import psycopg
import pytest

from haop.addons.endpoint.config import address
from haop.core.cluster import Cluster
from haop.core.operations import rejoin, status, switchover
from haop.core.operations.up import up
from haop.core.project import guard_hold, load_folder, locks
from haop.core.runtimes.local import processes
from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.support import Quiet


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime=runtime, guard=True, endpoint=True)
        with support.running(made) as cluster:
            with connect(cluster) as link:
                link.execute("CREATE TABLE orders (id serial PRIMARY KEY)")
            yield cluster


def connect(cluster, *, read=False, login=None, **more):
    """Connect with verify-full and channel binding if the servers have TLS, and without a timeout."""
    place = address(cluster.project.spec, read=read, network=False)
    parameters = (login or cluster.accounts.application).parameters() | more
    return psycopg.connect(host=place.host, port=place.port, autocommit=True, **parameters)


def node_behind_endpoint(cluster, *, read=False):
    with suppress(psycopg.OperationalError), connect(cluster, read=read, connect_timeout=2) as link:
        return link.execute("SHOW cluster_name").fetchone()[0]
    return None


def await_routed_to(cluster, node, *, read=False):
    wait_until(
        lambda: node_behind_endpoint(cluster, read=read) == node,
        deadline=60,
        waiting_for=f"the endpoint to lead to {node}",
    )


def codes(cluster):
    return {finding.code for finding in status.observe(cluster).findings}


class Writer:
    """A client that reconnects immediately after an error."""

    def __init__(self, cluster):
        self.cluster, self.ids, self.broken, self.refused = cluster, [], [], []

    def run(self, until):
        while not until.is_set():
            try:
                link = connect(self.cluster)
            except psycopg.Error as error:
                self.refused.append(str(error))
                continue
            with link:
                try:
                    while not until.wait(0.005):
                        self.ids.append(link.execute("INSERT INTO orders DEFAULT VALUES RETURNING id").fetchone()[0])
                except psycopg.Error as error:
                    self.broken.append(str(error))


@contextmanager
def writing(cluster):
    until, writers = threading.Event(), [Writer(cluster) for _ in range(4)]
    threads = [threading.Thread(target=writer.run, args=(until,), daemon=True) for writer in writers]
    for thread in threads:
        thread.start()
    try:
        await_writes(writers)
        yield writers
        await_writes(writers)
    finally:
        until.set()
        for thread in threads:
            thread.join(60)


def await_writes(writers):
    before = [len(writer.ids) + 1 for writer in writers]
    wait_until(
        lambda: all(len(writer.ids) > count for writer, count in zip(writers, before, strict=True)),
        deadline=60,
        waiting_for="every client to write",
    )


def await_other_primary(cluster, old):
    wait_until(
        lambda: (found := cluster.engine.observe(frozenset({old})).primary) and found.name != old,
        deadline=60,
        pause=0.1,
        waiting_for="a promotion",
    )


@pytest.mark.core
def test_failover_and_switchover_cost_one_reconnect(shop):
    def move(_):
        with guard_hold.hold(shop.project, "switchover"):
            switchover.execute(shop, switchover.plan(shop, None), Quiet(), lambda *_: None)

    for fault in (shop.runtime.kill, shop.runtime.pause, move):
        old = support.primary_of(shop)
        with writing(shop) as writers:
            fault(old)
            await_other_primary(shop, old)
        assert [(len(writer.broken), writer.refused) for writer in writers] == [(1, [])] * 4
        with connect(shop) as link:
            kept = {row[0] for row in link.execute("SELECT id FROM orders")}
        assert kept >= {each for writer in writers for each in writer.ids}
        support.await_health(shop, 90)


def test_session_features_work_through_endpoint(shop):
    admin = shop.accounts.admin
    with connect(shop, options="-c statement_timeout=1234") as listener, connect(shop, login=admin) as other:
        assert listener.execute("SHOW statement_timeout").fetchone() == ("1234ms",)
        listener.execute("LISTEN news")
        listener.execute("SELECT pg_advisory_lock(7)")
        with connect(shop) as second:
            assert second.execute("SELECT pg_try_advisory_lock(7)").fetchone() == (False,)
            second.execute("NOTIFY news, 'hello'")
        assert [each.payload for each in listener.notifies(timeout=10, stop_after=1)] == ["hello"]
        with listener.cursor().copy("COPY (SELECT generate_series(1, 50000)) TO STDOUT") as rows:
            assert sum(1 for _ in rows) == 50000
        with ThreadPoolExecutor(1) as pool:
            sleeping = pool.submit(other.execute, "SELECT pg_sleep(60)")
            wait_until(lambda: other.cancel_safe() or sleeping.done(), deadline=20, waiting_for="the cancel request")
            assert isinstance(sleeping.exception(), psycopg.errors.QueryCanceled)
    with connect(shop, login=admin, replication="database") as link:
        assert link.execute("IDENTIFY_SYSTEM", prepare=False).fetchone()


def test_terminated_health_check_keeps_client_sessions(shop):
    own = "SELECT pid FROM pg_stat_activity WHERE application_name = 'haop_endpoint'"
    primary = support.primary_of(shop)
    with writing(shop) as writers:
        ended = set(support.sql(shop, primary, own))
        support.sql(shop, primary, own.replace("pid", "pg_terminate_backend(pid)"))
        wait_until(lambda: set(support.sql(shop, primary, own)) - ended, deadline=30, waiting_for="a new one")
    assert [writer.broken + writer.refused for writer in writers] == [[]] * 4


def test_idle_endpoints_keep_one_idle_session_on_each_node(shop):
    """It asks about once a second, and the endpoint for reads has none until a client comes."""
    own = "SELECT state, query_start FROM pg_stat_activity WHERE application_name = 'haop_endpoint'"
    standby = support.standby_of(shop)
    await_routed_to(shop, standby, read=True)
    wait_until(lambda: len(support.sql(shop, standby, own)) == 1, deadline=60, pause=0.5, waiting_for="one session")
    seen = []
    for _ in range(30):
        seen += support.sql(shop, standby, own)
        time.sleep(0.05)
    assert [state for state, _ in seen].count("idle") > len(seen) / 2
    assert 1 < len({begun for _, begun in seen}) < len(seen)
    assert node_behind_endpoint(shop, read=True) == standby


def test_connection_waits_if_it_is_opened_just_after_the_primary_began_to_hang(shop):
    old = support.primary_of(shop)
    shop.runtime.pause(old)
    with connect(shop) as link:
        assert link.execute("SHOW cluster_name").fetchone() != (old,)
    support.await_health(shop, 90)


def test_clients_that_leave_at_once_do_not_block_the_endpoint_while_a_standby_hangs(shop):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    place = address(shop.project.spec, read=False, network=False)
    with guard_hold.hold(shop.project, "test"):
        shop.runtime.pause(standby)
        try:
            for _ in range(20):
                socket.create_connection((place.host, place.port)).close()
            assert [node_behind_endpoint(shop) for _ in range(5)] == [primary] * 5
        finally:
            shop.runtime.resume(standby)
    support.await_health(shop, 90)


@pytest.mark.runtimes("compose")  # Docker forwards the published port
def test_client_that_waits_for_an_answer_gets_an_error_if_the_endpoint_is_killed(shop):
    """Forwarding by the kernel would be faster, but would leave that client waiting."""
    sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    primary = support.primary_of(shop)
    with guard_hold.hold(shop.project, "test"), ThreadPoolExecutor(1) as pool, connect(shop) as link:
        waiting = pool.submit(link.execute, "SELECT pg_sleep(60)")
        wait_until(lambda: support.sql(shop, primary, sleeping), deadline=30, waiting_for="the query")
        shop.runtime.kill("endpoint")
        assert isinstance(waiting.exception(timeout=30), psycopg.OperationalError)
        up(shop, Quiet())
    await_routed_to(shop, primary)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_no_watcher_outlives_its_script(shop, number):
    script = support.local(shop).data.process("endpoint-replica")
    with guard_hold.hold(shop.project, "test"):
        family = wait_until(
            lambda: (found := script.children(recursive=True)) and "psql" not in str(found) and found,
            deadline=60,
            pause=0.5,
            waiting_for="the watchers to wait for a client",
        )
        script.send_signal(number)
        processes.await_exit(family)
        up(shop, Quiet())


def test_session_whose_report_was_lost_is_renewed(shop):
    state = shop.project.dot_haop / "local" / "endpoint" / "state"
    primary = support.primary_of(shop)
    (report,) = (path for path in state.glob("primary-?") if primary in path.read_text())

    def is_lost():
        report.write_text(f"{primary} gone\n")
        time.sleep(1.2)
        return "gone" in report.read_text()

    wait_until(is_lost, deadline=30, waiting_for="the endpoint to take the primary for gone")
    with connect(shop) as link:
        assert link.execute("SHOW cluster_name").fetchone() == (primary,)


def test_questions_of_the_endpoint_are_not_logged(shop):
    primary = support.primary_of(shop)
    support.sql(shop, primary, "ALTER SYSTEM SET log_statement = 'all'")
    try:
        support.sql(shop, primary, "SELECT pg_reload_conf()")
        wait_until(
            lambda: node_behind_endpoint(shop) and any("SHOW" in each.message for each in shop.runtime.logs([primary])),
            deadline=30,
            waiting_for="a statement in the log",
        )
        assert node_behind_endpoint(shop) == primary
        # In lower case: the error of a session that another test has terminated quotes its STATEMENT.
        assert not [each for each in shop.runtime.logs([primary]) if "statement: EXECUTE report" in each.message]
    finally:
        support.sql(shop, primary, "ALTER SYSTEM RESET log_statement")
        support.sql(shop, primary, "SELECT pg_reload_conf()")


def test_login_warning_does_not_close_endpoint(shop):
    """A collation version mismatch causes such a warning; so does an invalid role setting."""
    primary, role = support.primary_of(shop), shop.secrets.monitor_user
    own = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = 'haop_endpoint'"
    support.sql(shop, primary, f"ALTER ROLE {role} SET default_text_search_config = 'pg_catalog.missing'")
    try:
        assert support.sql(shop, primary, own)
        await_routed_to(shop, primary)
    finally:
        support.sql(shop, primary, f"ALTER ROLE {role} RESET default_text_search_config")


def test_read_endpoint_prefers_streaming_standby(shop):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    await_routed_to(shop, standby, read=True)
    with guard_hold.hold(shop.project, "test"):
        shop.runtime.stop(standby)
        await_routed_to(shop, primary, read=True)
        up(shop, Quiet())
    await_routed_to(shop, standby, read=True)


def test_connection_waits_without_primary(shop):
    primary = support.primary_of(shop)
    with guard_hold.hold(shop.project, "test"), ThreadPoolExecutor(1) as pool:
        shop.runtime.stop(primary)
        waiting = pool.submit(connect, shop)
        with pytest.raises(psycopg.errors.ConnectionTimeout):
            connect(shop, connect_timeout=2)
        assert not waiting.done()
        shop.runtime.start(shop.services()[primary])  # as after a reboot: no command notifies the endpoint
        with waiting.result() as link:
            assert link.execute("SHOW cluster_name").fetchone() == (primary,)
    support.await_health(shop, 90)


def test_no_waiting_connection_is_forgotten_if_haproxy_gets_little_processor_time(shop):
    primary = support.primary_of(shop)
    (server,) = (each for each in support.local(shop).data.process("endpoint").children() if each.name() == "haproxy")
    with guard_hold.hold(shop.project, "test"), ThreadPoolExecutor(40) as pool:
        shop.runtime.stop(primary)
        waiting = [pool.submit(lambda: connect(shop).close()) for _ in range(40)]
        for _ in range(60):
            server.suspend()
            time.sleep(0.06)
            server.resume()
            time.sleep(0.001)
        shop.runtime.start(shop.services()[primary])
        await_routed_to(shop, primary)
        forgotten = wait(waiting, timeout=15).not_done  # they would wait for HAProxy's own limit, 35 s
    assert not forgotten
    support.await_health(shop, 90)


def test_command_waits_for_an_endpoint_that_stalls(shop):
    (server,) = (each for each in support.local(shop).data.process("endpoint").children() if each.name() == "haproxy")
    server.suspend()
    threading.Timer(7, server.resume).start()  # longer than the two logins of one check
    with locks.hold_project(shop.project, "up"):
        assert "endpoint-refused" not in codes(shop)


def test_fenced_node_gets_no_connections(shop):
    primary = support.primary_of(shop)
    with connect(shop) as before:
        support.run_shell_on_node(shop, primary, 'touch "$PGDATA/FENCED.txt"')
        try:
            with pytest.raises(psycopg.OperationalError):
                before.execute("SELECT pg_sleep(30)")
            assert node_behind_endpoint(shop) is None
            assert "endpoint-refused" in codes(shop)
        finally:
            support.run_shell_on_node(shop, primary, 'rm "$PGDATA/FENCED.txt"')
    await_routed_to(shop, primary)


def test_endpoint_avoids_older_timeline_until_rebuild(shop):
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    with guard_hold.hold(shop.project, "test"), connect(shop) as before:
        support.sql(shop, standby, "SELECT pg_promote()")
        await_routed_to(shop, standby)
        with pytest.raises(psycopg.OperationalError):
            before.execute("SELECT 1")
        shop.runtime.stop(standby)
        assert node_behind_endpoint(shop) is None
        rejoin.rebuild(shop, standby, Quiet())
    await_routed_to(shop, primary)
    support.await_health(shop, 90)


def test_guard_restarts_killed_endpoint_in_drill(haop, shop):
    done = haop("-C", str(shop.project.root), "drill", "run", "endpoint-killed", "--yes", "--json")
    assert done.code == 0, done
    report = json.loads(done.out)
    assert (report["settings"]["route"], report["lost_writes"], report["new_primary"]) == ("endpoint", 0, None)
    assert report["refused_writes"] > 0
    assert [event.node for event in shop.project.events() if event.action == "guard restart"] == ["endpoint"]
    assert "endpoint-restarted" in codes(shop)


def test_killed_haproxy_restarts_without_haop(shop):
    script = support.local(shop).data.process("endpoint-replica")
    (server,) = (child for child in script.children() if child.name() == "haproxy")
    with guard_hold.hold(shop.project, "test"):
        os.kill(server.pid, signal.SIGKILL)
        psutil.wait_procs([server], timeout=10)
        await_routed_to(shop, support.standby_of(shop), read=True)
    assert "HAProxy was killed" in "".join(line.message for line in shop.runtime.logs(["endpoint-replica"]))


@pytest.mark.parametrize(("option", "route"), [((), "endpoint"), (("--route", "direct"), "direct")])
def test_drill_uses_endpoint_by_default(haop, shop, option, route):
    done = haop("-C", str(shop.project.root), "drill", "failover", "--yes", "--json", *option)
    assert done.code == 0, done
    assert json.loads(done.out)["settings"]["route"] == route
    support.await_health(shop, 90)


@pytest.mark.runtimes("compose")
def test_endpoint_hostnames_pass_verify_full(shop):
    await_routed_to(shop, support.standby_of(shop), read=True)
    ask = 'PGPASSWORD=$(cat /run/secrets/owner_password) psql -XAt -c "SELECT pg_is_in_recovery()" "%s"'
    address = "host=%s user=shop sslmode=verify-full sslrootcert=/run/secrets/ca.crt channel_binding=require"
    answers = [stacks.execute(shop, "db1", ask % (address % host)).strip() for host in ("db", "db-replica")]
    assert answers == ["f", "t"]


@pytest.mark.runtimes("compose")
def test_a_client_of_a_connected_network_is_admitted_and_a_stranger_rejected(shop):
    network, endpoint = f"{shop.project.spec.name}-other", stacks.container(shop, "endpoint")
    stacks.docker("network", "create", network)
    try:
        stacks.docker("network", "connect", network, endpoint)

        def is_ready(where):
            image = f"postgres:{shop.project.spec.postgres}"
            return (
                stacks.try_docker("run", "--rm", "--network", where, image, "pg_isready", "-h", endpoint).returncode
                == 0
            )

        assert (is_ready(shop.project.spec.name), is_ready(network)) == (True, True)
        process = stacks.docker("inspect", "--format", "{{.State.Pid}}", endpoint).strip()
        stranger = ("nsenter", "--target", process, "--net", "ip", "address", "add", "192.0.2.7/32", "dev", "lo")
        subprocess.run(stranger, check=True)
        probe = ("run", "--rm", "--network", f"container:{endpoint}", f"postgres:{shop.project.spec.postgres}")
        answers = [
            stacks.try_docker(*probe, "pg_isready", "-h", host).returncode for host in ("127.0.0.1", "192.0.2.7")
        ]
        assert answers == [0, 2]
    finally:
        stacks.try_docker("network", "disconnect", network, endpoint)
        stacks.docker("network", "rm", network)


def test_repeated_writes_to_standby_are_reported(shop):
    standby = support.standby_of(shop)

    def write():
        with support.connect(shop, standby, shop.accounts.application) as link:
            link.execute("SET application_name = 'shop web'")
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                link.execute("INSERT INTO orders DEFAULT VALUES")

    write()
    assert "writes-to-standby" not in codes(shop)
    for _ in range(3):
        time.sleep(0.8)
        write()
    found = status.observe(shop)
    (finding,) = (each for each in found.findings if each.code == "writes-to-standby")
    assert f"(shop web) keeps writing to the standby {standby}" in finding.message
    assert (str(found.health), status.blocking_finding(shop, found)) == ("degraded", None)
    with guard_hold.hold(shop.project, "test"):  # the switchover also clears the finding for the next test
        switchover.execute(shop, switchover.plan(shop, None), Quiet(), lambda *_: None)


def test_adding_the_endpoint_and_then_a_node_needs_no_restart(folder, runtime, major):
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as first:
        config = first.project.root / "haop.toml"
        config.write_text(f"{config.read_text()}\n{support.endpoint_table(runtime)}")
        second = Cluster.of(load_folder(first.project.root))
        try:
            assert not [each for each in up(second, Quiet()).findings if each.severity in {"error", "warning"}]
            assert node_behind_endpoint(second) == "db1"
            node = f'[[nodes]]\nname = "db3"\nport = {support.free_ports(1)}\n\n[objectives]'
            config.write_text(re.sub(r"(?m)^\[objectives\]", node, config.read_text()))
            second = Cluster.of(load_folder(first.project.root))
            with connect(second) as kept:
                assert "restart-needed" not in {each.code for each in up(second, Quiet()).findings}
                kept.execute("SELECT 1")
            switchover.execute(second, switchover.plan(second, "db3"), Quiet(), lambda *_: None)
            assert node_behind_endpoint(second) == "db3"
            assert second.runtime.state("endpoint").state is State.RUNNING
        finally:
            support.destroy(second)
