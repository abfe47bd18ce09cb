"""Podman as root, behind Docker's client: version 5 works, and version 4 is refused before any change."""

import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.core.engines.patroni.services import PROXY_IMAGE
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.current_engine import IMAGE, STACK, UNPACKED, require_engine
from tests.core.hosts import lab
from tests.polling import poll


@contextmanager
def stack_on_podman(version, folder):
    """Yield a function that runs a command in the folder of a running stack; by default it must succeed."""
    require_engine()
    if not (programs := UNPACKED / f"podman{version}").is_dir():
        pytest.skip(f"no Podman in {programs} (.ci/current-engine unpacks it)")
    engine = ("sh", str(Path(__file__).with_name("podman.sh")), str(programs))
    (folder / "compose.yaml").write_text(STACK.format(name="shop", image=IMAGE))
    with lab.hosts(1, [IMAGE, PROXY_IMAGE], engine) as (host,):

        def run(program, *arguments, code=0):
            argv = (*((sys.executable, "-m", "haop") if program == "haop" else (program,)), *map(str, arguments))
            variables = {"PATH": os.environ["PATH"], "HOME": str(folder), "DOCKER_BUILDKIT": "0"}
            inside = (*host.inside, "env", f"--chdir={folder}", *argv)
            done = subprocess.run(inside, env=variables, capture_output=True, text=True, check=False)
            assert code in {None, done.returncode}, done.stdout + done.stderr
            return done

        run("docker", "compose", "up", "--detach")
        wait_until(lambda: sql(run, "CREATE TABLE kept AS SELECT 42"), deadline=90, waiting_for="the database")
        yield run


def sql(run, statement):
    """The answer at the name db; None if there is none."""
    client = ("psql", "-h", "db", "-U", "shop", "-Atc", statement)
    done = run(
        "docker", "exec", "-e", "PGPASSWORD=secret", "-e", "PGCONNECT_TIMEOUT=5", "shop-db-1", *client, code=None
    )
    return None if done.returncode else done.stdout.strip()


def test_podman_5_adopts_fails_over_and_starts_a_new_cluster(folder):
    with stack_on_podman(5, folder) as run:
        assert "Podman" in run("haop", "adopt", "db", "--yes", "--stop-with-stack", code=2).stderr
        run("haop", "adopt", "db", "--yes", "--no-backup")
        run("docker", "kill", "shop-ha-db1-1")
        wait_until(lambda: sql(run, "SHOW cluster_name") == "db2", deadline=90, waiting_for="the failover")
        poll(lambda: run("haop", "status", code=None).returncode == 0, deadline=90, waiting_for="db1 to follow")
        run("haop", "adopt", "--undo", "--yes")
        assert sql(run, "TABLE kept") == "42"

        support.make_project(folder / "new", runtime="compose", postgres=18, endpoint=True)
        run("haop", "-C", "new", "up")
        run("haop", "-C", "new", "down", "--volumes", "--yes")


def test_podman_4_is_refused_before_any_change(folder):
    with stack_on_podman(4, folder) as run:
        assert "Podman 5.1 or newer" in run("haop", "adopt", "db", "--yes", code=2).stderr
        assert (sql(run, "TABLE kept"), (folder / "shop-ha").exists()) == ("42", False)
        support.make_project(folder / "new", runtime="compose", postgres=18)
        assert "Podman 5.1 or newer" in run("haop", "-C", "new", "up", code=2).stderr
