"""`haop promote` moves an adopted application, which runs on one of the machines whatever becomes of the command."""

import json
import os
import re
import signal
import time
from datetime import datetime
from pathlib import Path

import pytest

from haop.backup.files.jobs import cache_volume
from haop.core.cluster import Cluster
from haop.core.project import toml_text
from haop.system.waiting import wait_until
from tests import support
from tests.backup.files.schedule import await_scheduled_snapshot, make_snapshot_due
from tests.core.compose import stacks
from tests.failure_points import interrupt, suspended
from tests.steps.follow.pair import Machine, Pair, ssh_to_here

pytestmark = pytest.mark.timeout(1200)

START = ("promote", "--yes")
SERVICES = {"cache", "web", "worker"}
# `web` fails unless it can commit at once, and writes a last file while it stops.
COMPOSE = """\
x-idle: &idle {image: "postgres:18", init: true, stop_signal: SIGTERM, entrypoint: [sleep, infinity]}
services:
  db:
    image: postgres:18
    environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: secret}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 5s, retries: 99}
  cache: {<<: *idle, restart: "on-failure:3"}
  worker: {<<: *idle, profiles: [jobs]}
  debugger: {<<: *idle, profiles: [debug]}
  web:
    <<: *idle
    restart: always
    depends_on: {db: {condition: service_healthy}, cache: {condition: service_started}}
    volumes: ["./uploads:/uploads"]
    environment: {DATABASE_URL: "postgres://app:secret@db/app"}
    entrypoint:
      - sh
      - -ec
      - |
        trap 'sleep 1; date +%s%N >/uploads/last; exit 0' TERM
        test ! -e /uploads/broken
        psql "$$DATABASE_URL" -c 'CREATE TEMPORARY TABLE started ()'
        sleep infinity & wait
volumes: {data: {}}
"""


@pytest.fixture(scope="module")
def pair():
    with support.folder() as folder, ssh_to_here(folder) as gateway:
        made = Pair(folder, gateway, f"served-{os.getpid()}-")  # Compose names a project after its folder
        made.second.folder.mkdir()
        first = made.first
        (first.folder / "uploads").mkdir(parents=True)
        (first.folder / "compose.yaml").write_text(COMPOSE)
        try:
            first.run("docker", "compose", "--profile=jobs", "up", "--detach", "--wait")
            options = ("--first-port", str(support.free_ports(6)), "--backup", str(folder / "backups"))
            first.haop("adopt", "db", "--yes", "--stop-with-stack", *options, "--backup-files")
            config, keys = nodes_of(first).folder / "haop.toml", {"files_every": "1h", "accept_same_disk": True}
            config.write_text(toml_text.with_table(config.read_text(), "backup", keys))
            first.haop("up", "--yes")
            made.second.haop(*made.command, "--files")
            yield made
        finally:
            for machine in (made.second, first):
                machine.attempt("docker", "compose", "--profile=*", "down", "--volumes", "--timeout=0")
                for config in machine.folder.glob("*/haop.toml"):
                    project = stacks.loaded(config.parent).project.whole
                    support.destroy(Cluster.of(project))
                    stacks.try_docker("volume", "rm", cache_volume(project.spec.name))
                machine.attempt("docker", "volume", "rm", f"{machine.folder.name}_data")


def nodes_of(machine):
    return Machine(next(machine.folder.glob("*/haop.toml")).parent)


def by_role(pair):
    """The source and the follower."""
    return sorted((pair.first, pair.second), key=lambda machine: nodes_of(machine).cluster.project.spec.follows)


def running(machine):
    return {*machine.run("docker", "compose", "--profile=*", "ps", "--services", "--status=running").split()} - {"db"}


def web(machine):
    return json.loads(stacks.docker("inspect", f"{machine.folder.name}-web-1"))[0]


def policy(machine):
    return web(machine)["HostConfig"]["RestartPolicy"]["Name"]


def await_application(machine):
    wait_until(lambda: running(machine) == SERVICES, deadline=60, pause=1, waiting_for="the application")
    assert policy(machine) == "always"


def snapshots(machine):
    repository = nodes_of(machine).cluster.project.whole.spec.sidecars["backup"].repository
    return {*Path(repository).glob("haop-files/snapshots/*")}


def await_snapshot(machine):
    await_scheduled_snapshot(nodes_of(machine).cluster.project)
    assert machine.status()["files_backed_up_at"]


@pytest.fixture(scope="module")
def handed_over(pair):
    """The former source, the promoted machine, and the steps. Before, `web` got a new name for its database.

    Its tests are consecutive: each of the others promotes again.
    """
    source, follower = by_role(pair)
    await_snapshot(source)
    follower.run("docker", "compose", "up", "--detach", "db")  # as on a former source
    file = source.folder / "compose.yaml"
    text = file.read_text().replace("  db:\n", "  db:\n    networks: {default: {aliases: [database]}}\n", 1)
    file.write_text(text.replace("@db/", "@database/"))
    done = follower.transcript("promote", answer="y")
    return source, follower, done.stderr + done.stdout


def test_application_moves_with_its_last_file_and_an_added_name_before_the_standby(handed_over):
    source, follower, steps = handed_over
    assert steps.index("ok start the application") < steps.index("ok set up roles and slots")
    assert (running(source), policy(source)) == (set(), "no")
    assert (running(follower), policy(follower), web(follower)["RestartCount"]) == (SERVICES, "always", 0)
    assert (follower.folder / "uploads/last").read_text() == (source.folder / "uploads/last").read_text()


def test_only_the_promoted_machine_takes_snapshots(handed_over):
    source, follower, _ = handed_over
    before, upload = snapshots(source), follower.folder / "uploads/after the promotion"
    upload.write_text("an upload")
    make_snapshot_due(nodes_of(source).cluster.project.whole, time.time())
    for _ in range(2):  # meanwhile the former source has looked at its schedule, too
        await_snapshot(follower)
    assert snapshots(source) == before != set()
    upload.unlink()
    follower.haop("restore", "file", str(upload), "--to-time", datetime.now().astimezone().isoformat())
    assert upload.read_text() == "an upload"


def test_source_runs_the_application_after_each_interruption(pair):
    source, follower = by_role(pair)
    command = ("-C", follower.folder, *START)
    assert "starts its application again" in interrupt(command, "before stop and fence", number=signal.SIGINT)
    await_application(source)
    interrupt(command, "after stop the application")
    assert not running(source)
    await_application(source)
    interrupt(command, "after stop and fence")
    source.haop("promote", "--yes")
    assert (running(source), policy(source), running(follower)) == (SERVICES, "always", set())
    follower.await_finding(None)


def test_failed_application_costs_no_standby_and_the_hint_starts_it(pair):
    source, follower = by_role(pair)
    (source.folder / "uploads/broken").touch()
    interrupt(("-C", follower.folder, *START), "after promote db1")
    assert "web keeps restarting" in follower.transcript("promote", code=1).stderr
    assert nodes_of(follower).cluster.engine.observe().streams("db2")
    (follower.folder / "uploads/broken").unlink()
    follower.haop("promote", "--start-application")
    assert (running(follower), policy(follower)) == (SERVICES, "always")


def test_declined_start_copies_the_last_files_and_prints_the_command(pair):
    source, follower = by_role(pair)
    with suspended(("-C", follower.folder, *START, "--no-start-application"), "before stop and fence") as process:
        (source.folder / "uploads/late").touch()
        process.send_signal(signal.SIGCONT)
        output, _ = process.communicate()
        assert process.returncode == 0, output
    assert (running(source), running(follower), (follower.folder / "uploads/late").exists()) == (SERVICES, set(), True)
    follower.run("sh", "-c", re.search("start the application now: (.*)", output)[1])
    await_application(follower)
    repeated = follower.transcript("promote", "--yes")
    assert "start the application" not in repeated.stderr + repeated.stdout
    (follower.folder / "uploads/new").touch()
    assert "haop stops the application here" in source.transcript("follow", "--yes").stderr
    assert (running(source), policy(source), (source.folder / "uploads/new").exists()) == (set(), "no", True)


def test_retired_password_in_the_files_is_named_and_not_set_again(pair):
    source, follower = by_role(pair)
    source.haop("psql", "-c", "ALTER ROLE app PASSWORD 'present'")
    said = " ".join(follower.transcript(*START, code=1).stderr.split())
    assert "does not accept the password that web has in DATABASE_URL" in said, said
    follower.try_haop("up")
    assert "retired" in follower.await_finding("application-refused")["hint"]
    file = follower.folder / "compose.yaml"
    file.write_text(file.read_text().replace("app:secret@", "app:present@"))
    follower.haop("promote", "--start-application")
    assert running(follower) == SERVICES
