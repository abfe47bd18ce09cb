"""Ordinary edits and moves of an adopted stack keep its database, and each difference is told where it is met."""

import json
import os
import re
import shutil
import socket
import subprocess
from contextlib import ExitStack

import psycopg
import pytest
import yaml

from haop.model.service import State
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker, try_docker
from tests.guard.conftest import await_healthy, await_watching
from tests.steps.adoption.shop import (
    ROWS,
    SHOP,
    await_put_back,
    copy,
    fail_over,
    findings,
    on_a_folder,
    put_back,
    succeed,
)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for the files of volumes and for nsenter")

RESTART = "    restart: always\n"
HARDENING = """\
    user: "1000"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    tmpfs: [/tmp, /run]
    entrypoint: [docker-entrypoint.sh]
    hostname: db1
    container_name: {name}-database
    working_dir: /tmp
    mem_limit: 64m
    pids_limit: 100
    ulimits: {{nofile: 1024}}
    labels: {{autoheal: "true"}}
"""
STRANGER = "192.0.2.7"


def add_keys(stack, text):
    stack.edit(RESTART, RESTART + text)


def publish_port_of_db1(stack):
    port = stack.cluster.project.spec.node("db1").port
    add_keys(stack, f'    ports: ["127.0.0.1:{port}:5432"]\n')
    return port


def in_db(stack, *argv):
    return stack.attempt("exec", "-T", "db", *argv)


def rows_at(port):
    with psycopg.connect(host="127.0.0.1", port=port, user="shop", password="secret") as connection:
        return connection.execute(ROWS).fetchone()[0]


def assert_log_tells(stack):
    log = stack.log()
    assert "haop logs" in log
    assert not re.search(r"(?i)error|fatal|warning|no session", log), log
    container = json.loads(docker("inspect", stack.compose("ps", "--quiet", "db")))[0]
    assert (container["Config"]["Labels"]["autoheal"], container["Config"]["Labels"]["wud.watch"]) == ("False", "false")

    enter = ("nsenter", "--target", str(container["State"]["Pid"]), "--net")
    subprocess.run((*enter, "ip", "address", "add", f"{STRANGER}/32", "dev", "lo"), check=True)
    for _ in range(3):
        assert "closed the connection" in in_db(stack, "psql", "-h", STRANGER, "-U", "shop", "-wc", "").stderr
    (line,) = re.findall(r".*rejected a client.*", stack.log())
    assert (STRANGER in line, "allow under [endpoint]" in line) == (True, True)

    network = f"{stack.name}-later"
    docker("network", "create", network)
    try:
        docker("network", "connect", "--alias", "later", network, container["Id"])
        client = ("run", "--rm", "--network", network, "--env", "PGPASSWORD=secret", "--entrypoint", "psql")
        assert docker(*client, "postgres:17", "-h", "later", "-U", "shop", "-Atc", ROWS).strip() == "1000"
    finally:
        try_docker("network", "disconnect", network, container["Id"])
        docker("network", "rm", network)


def assert_habits_in_the_container_work_or_are_told(stack):
    assert in_db(stack, "su", "-", "postgres", "-c", f"psql -U shop -Atc '{ROWS}'").stdout == "1000\n"
    assert "write \\copy" in in_db(stack, "psql", "-U", "shop", "-c", "COPY orders TO '/tmp/orders'").stderr
    assert in_db(stack, "psql", "-U", "shop", "-c", "\\copy orders TO '/tmp/orders'").stderr == ""
    assert "is no backup" in in_db(stack, "cat", "/var/lib/postgresql/data/THIS-COPY-HAS-NO-DATA.txt").stdout


def assert_the_client_with_all_connections_is_named(haop, stack):
    sessions = "for i in $(seq 40); do sleep 600 | /usr/lib/postgresql/17/bin/psql >/dev/null 2>&1 & done; wait"
    stack.compose("exec", "--detach", "app", "sh", "-c", sessions)

    def message():
        return findings(haop).get("connections-full", {}).get("message")

    assert f"come from {stack.name}-app-1" in wait_until(message, deadline=90, pause=1, waiting_for="a full server")
    stack.compose("restart", "--timeout", "0", "app")


def assert_rename_is_followed(haop, stack):
    stack.edit("  db:\n", "  postgres:\n")
    stack.edit("PGHOST: db", "PGHOST: postgres")
    stack.edit("{db: {", "{postgres: {")
    assert "invalid compose project" in stack.attempt("up", "--detach").stderr
    assert findings(haop)["service-renamed"]["message"].endswith("haop up; docker compose up --detach")
    succeed(haop, "up", "--yes")
    stack.compose("up", "--detach", "--wait", "--remove-orphans")
    assert stack.sql(ROWS) == "1000"
    assert findings(haop).keys().isdisjoint({"service-renamed", "endpoint-differs"})


def test_no_edit_of_the_service_takes_the_database_away(haop, folder):
    with Stack(folder, 17, *SHOP).running() as stack:
        assert (done := stack.adopt(haop, "--stop-with-stack")).code == 0, done
        port = publish_port_of_db1(stack)
        add_keys(stack, HARDENING.format(name=stack.name))
        stack.compose("up", "--detach", "--wait")
        assert (stack.await_sql(ROWS), rows_at(port)) == ("1000", 1000)
        await_healthy(stack.cluster)
        assert f"because {port} was taken" in findings(haop)["port-spare"]["message"]
        assert_log_tells(stack)
        assert_habits_in_the_container_work_or_are_told(stack)

        fail_over(stack)
        stack.edit('/data"]', '/data", "./socket:/var/run/postgresql"]')
        stack.edit("[/tmp, /run]", "[/tmp]")
        stack.compose("down")
        succeed(haop, "down")
        assert haop("up").code == 3  # the nodes start first, while the service has no container
        stack.compose("up", "--detach", "--wait")
        assert (rows_at(port), in_db(stack, "psql", "-U", "shop", "-Atc", ROWS).stdout) == (1000, "1000\n")
        assert (folder / "socket/.s.PGSQL.5432").is_socket()


def test_a_leaking_client_another_port_another_name_and_a_formatter(haop, folder):
    stack = Stack(folder, 17, *SHOP)
    stack.edit("work_mem=8MB", "max_connections=20")
    with stack.running():
        assert (done := stack.adopt(haop, "--stop-with-stack")).code == 0, done
        assert_the_client_with_all_connections_is_named(haop, stack)

        stack.edit("environment: {", "environment: {PGPORT: 5555, ")
        assert_rename_is_followed(haop, stack)
        stack.edit("PGPORT: 5555, ", "")

        override = folder / "compose.override.yaml"
        override.write_text(yaml.safe_dump(yaml.safe_load(override.read_text())))
        assert "lines-missing" not in findings(haop)
        succeed(haop, "adopt", "--undo", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert (override.exists(), stack.sql(ROWS)) == (False, "1000")


def assert_a_running_node_gives_up_its_port(haop, stack):
    await_watching(stack.cluster)
    port = publish_port_of_db1(stack)
    assert "port is already allocated" in stack.attempt("up", "--detach").stderr
    assert (stack.await_sql(ROWS), rows_at(port)) == ("1000", 1000)
    await_healthy(stack.cluster)
    assert support.primary_of(stack.cluster) == "db1"


def assert_a_node_starts_although_a_program_has_taken_its_port(haop, stack):
    runtime = stack.cluster.runtime
    await_watching(stack.cluster)
    succeed(haop, "guard", "pause")
    runtime.kill("db2")
    with ExitStack() as held:

        def take_port():
            try:
                return held.enter_context(socket.create_server(("127.0.0.1", runtime.endpoint("db2").port)))
            except OSError:
                return None

        wait_until(take_port, deadline=30, waiting_for="Docker to release the port")
        succeed(haop, "guard", "resume")
        await_healthy(stack.cluster)


def move(stack, *, beside):
    """Leave only the application's folder, which has the data, and unpack it from an archive."""
    cluster = stack.cluster
    subprocess.run(("tar", "cf", beside / "shop.tar", "-C", stack.folder, "."), check=True, capture_output=True)
    support.destroy(cluster)
    try_docker("volume", "rm", f"{stack.name}_haop-empty")
    shutil.rmtree(stack.folder / "pg")
    shutil.rmtree(stack.project)
    subprocess.run(("tar", "xf", beside / "shop.tar", "-C", stack.folder), check=True)
    assert "external" in stack.attempt("up", "--detach").stderr


def test_ports_are_taken_and_files_replaced_while_the_nodes_run(haop, folder):
    with on_a_folder(folder) as stack:
        assert (done := stack.adopt(haop)).code == 0, done
        assert_a_running_node_gives_up_its_port(haop, stack)
        assert_a_node_starts_although_a_program_has_taken_its_port(haop, stack)

        stack.sql("CHECKPOINT")
        copy(stack, "hot")
        stack.sql("DELETE FROM orders WHERE id > 10")
        stack.compose("down", "--timeout", "1")
        put_back(stack, "hot")
        stack.compose("up", "--detach", "db")
        assert "--use-files" in await_put_back(haop)["files-put-back"]["hint"]
        succeed(haop, "adopt", "--use-files", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert stack.sql(ROWS) == "1000"


def test_the_folder_and_the_volume_are_enough_to_go_on(haop, folder):
    with on_a_folder(folder) as stack, support.folder() as beside:
        assert (done := stack.adopt(haop)).code == 0, done
        stack.compose("down", "--timeout", "1")
        succeed(haop, "down")
        move(stack, beside=beside)
        assert findings(haop)["no-primary"]["hint"] == "haop up"
        assert "may lack commits" not in succeed(haop, "up").err
        stack.compose("up", "--detach", "--wait")
        assert (stack.sql(ROWS), "data-kept" in findings(haop)) == ("1000", False)

        succeed(haop, "switchover", "--yes")
        stack.compose("down", "--timeout", "1")
        succeed(haop, "down")
        move(stack, beside=beside)
        assert ((done := haop("up")).code, "may lack commits: db1 was a standby" in done.err) == (2, True), done
        assert stack.cluster.runtime.state("db1").state is State.STOPPED

        # A recovery that fails keeps the only copy, and its hint goes on from there.
        (settings := folder / "pg/haop/postgresql.auto.conf").write_text("include 'missing'\n")
        assert ((done := haop("up", "--yes")).code, "may lack commits" in done.err) == (1, True), done
        assert "--use-files" in done.err
        (folder / "pg/haop.restored" / settings.name).write_text("")
        succeed(haop, "adopt", "--use-files", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert stack.sql(ROWS) == "1000"
