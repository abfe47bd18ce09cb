"""Ordinary edits of an adopted stack keep its database, and each difference is told where it is met."""

import json
import os
import re
import subprocess

import pytest

from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker, try_docker
from tests.guard.conftest import await_healthy
from tests.steps.adoption.edits import add_keys, publish_port_of_db1, rows_at
from tests.steps.adoption.shop import (
    ROWS,
    SHOP,
    fail_over,
    findings,
    succeed,
)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for the files of volumes and for nsenter")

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


def in_db(stack, *argv):
    return stack.attempt("exec", "-T", "db", *argv)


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
