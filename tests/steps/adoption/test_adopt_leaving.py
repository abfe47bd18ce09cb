"""The ways out of an adoption: a cold copy without haop, and `haop adopt --undo` after a change of the version."""

import json
import os
import re
import subprocess
from pathlib import Path

from haop.steps.adoption.facts import MOVED_NOTE
from haop.system.waiting import wait_until
from tests.conftest import require_image
from tests.core.compose.application import Stack
from tests.core.compose.stacks import docker, try_docker
from tests.failure_points import fail
from tests.steps.adoption.failed_steps import RUNS, Shop
from tests.steps.adoption.shop import ROWS, SHOP, copy, succeed

READER = """\
  reader: {image: "postgres:17", entrypoint: [sleep, infinity], init: true, volumes: ["./pg:/data:ro"]}
  app:
"""
INSERT = "INSERT INTO orders VALUES (0)"


def start_copy(stack, name, rows):
    """Copy the volume, run the commands of its note, and write there. Returns their output."""
    copy(stack, name)
    folder, new = stack.folder / name, f"{stack.name}-{name}"
    (note,) = folder.rglob(MOVED_NOTE)
    commands = "\n".join(re.findall(r"(?m)^    (.*)", note.read_text()))
    try:
        output = subprocess.check_output(
            ("sh", "-c", commands), env={**os.environ, "COPY": folder, "NEW": new}, text=True
        )
        wait_until(lambda: not try_docker("exec", new, "pg_isready").returncode, deadline=60, waiting_for="the copy")
        psql = ("exec", "-e", "PGPASSWORD=secret", new, "timeout", "30", "psql", "-XAtq", "-h127.0.0.1", "-Ushop")
        assert docker(*psql, "-c", ROWS, "-c", INSERT, "-c", "SHOW work_mem").split() == [rows, "8MB"]
        return output
    finally:
        try_docker("rm", "--force", new)
        try_docker("volume", "rm", new)


def refusal(haop):
    done = haop("adopt", "--undo", "--yes")
    assert done.code == 2, done
    return " ".join(done.err.split())


def test_note_starts_a_copy_of_each_role_and_a_reader_is_left_alone(haop, folder):
    stack = Stack(folder, 17, *SHOP)
    stack.edit('"data:', '"./pg:')
    stack.edit("  app:\n", READER)
    with stack.running():
        done = stack.adopt(haop)
        assert (done.code, "volume-readers" in done.out) == (0, True), done
        (folder / "pg" / MOVED_NOTE).write_text("of an earlier release")
        config = stack.project / "haop.toml"
        config.write_text(re.sub(r'(?m)^durability = "\w+"', 'durability = "sync"', config.read_text()))
        succeed(haop, "up", "--yes")
        assert "docker run" in (folder / "pg" / MOVED_NOTE).read_text()

        succeed(haop, "guard", "pause")
        stack.cluster.runtime.stop("db1")
        assert re.search(r"synchronous_standby_names.*db2", (folder / "pg/haop/postgresql.auto.conf").read_text())
        assert "warning" not in start_copy(stack, "primary", "1000")
        succeed(haop, "failover", "--yes")
        assert "haop.fence" in start_copy(stack, "fenced", "1000")
        succeed(haop, "rejoin", "db1", "--yes")
        stack.await_sql(INSERT)
        succeed(haop, "down")
        assert "standby.signal" in start_copy(stack, "standby", "1001")

        assert "with passwords" in succeed(haop, "adopt", "--undo", "--yes").out
        assert stack.sql(f"{INSERT}; {ROWS}") == "1002"
        assert stack.compose("exec", "-T", "reader", "cat", "/data/PG_VERSION") == "17"


def test_undo_after_an_upgrade_says_what_to_write_and_keeps_all_rows(haop, folder):
    (folder / "image").mkdir()
    (dockerfile := folder / "image/Dockerfile").write_text("FROM postgres:17\nLABEL own=17\n")
    stack = Stack(folder, 17, *SHOP, image="build: image")
    stack.edit('"data:', '"./pg:')
    with stack.running():
        rules = (folder / "pg/pg_hba.conf").read_text()
        stack.sql("ALTER SYSTEM SET lock_timeout = '77s'")
        stack.sql("SELECT pg_reload_conf()")
        assert (done := stack.adopt(haop)).code == 0, done
        succeed(haop, "upgrade", "--to", "18", "--image", "postgres:18", "--by-dump", "--yes")
        succeed(haop, "switchover", "--yes")
        stack.await_sql(INSERT)
        password = stack.cluster.secrets.replication_password

        assert re.search(r"FROM postgres:18; mount .* at /var/lib/postgresql;", refusal(haop))
        dockerfile.write_text("FROM postgres:18\nLABEL own=18\n")
        assert "would not find the cluster's data" in refusal(haop)
        stack.edit("/var/lib/postgresql/data", "/var/lib/postgresql")
        stack.edit("fsync=off", "old_snapshot_threshold=1")
        assert "old_snapshot_threshold" in refusal(haop)
        stack.edit("old_snapshot_threshold=1", "fsync=off")

        succeed(haop, "guard", "pause")
        stack.cluster.runtime.stop("db1")
        start_copy(stack, "upgraded", "1001")

        result = json.loads(succeed(haop, "adopt", "--undo", "--yes", "--json").out)
        assert stack.sql(f"{INSERT}; {ROWS}; SHOW lock_timeout").split() == ["1002", "77s"]
        assert (folder / "pg/18/docker/pg_hba.conf").read_text() == rules
        assert (sorted(each.name for each in (folder / "pg").iterdir()), result["lost"]) == (
            ["18", "postgres-17"],
            None,
        )
        assert "postgres-17" in result["kept"]
        files = [path for path in Path(result["folder"]).rglob("*") if path.is_file()]
        secret = [
            path for path in files if password.encode() in path.read_bytes() or b"PRIVATE KEY" in path.read_bytes()
        ]
        assert secret
        assert [path for path in secret if not any(map(path.is_relative_to, result["password_files"]))] == []


def test_service_that_was_adopted_by_dump_leaves_with_the_new_version_and_all_rows(haop, folder):
    """The first attempt fails. Its dump is repeated, because the old container has run again."""
    old = require_image(14)
    stack = Shop(folder, 17, *SHOP, image=f"image: {old}")
    volume = f"{stack.name}-ha_adopted"
    try:
        with stack.running():
            assert fail(stack.command("--postgres", "17"), "after write compose") == f"{RUNS}{stack.name}-db-1"
            stack.assert_served_by("")
            succeed(haop, "adopt", "db", "--yes")
            stack.assert_served_by("db1")
            assert "will not have every write" in succeed(haop, "adopt", "--undo", "--dry-run").out
            stack.edit(old, "postgres:17")
            assert f"name: {volume} and external: true" in refusal(haop)
            stack.edit("\n  data:", f"\n  data: {{name: {volume}, external: true}}")
            assert json.loads(succeed(haop, "adopt", "--undo", "--yes", "--json").out)["lost"] is None
            assert stack.sql(f"{INSERT}; {ROWS}") == "1003"
    finally:
        try_docker("volume", "rm", volume)
