"""Installs an application's stack as its user would, starts it, and removes it with any cluster in its folder."""

import os
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.stacks import docker, leftovers, loaded, try_docker

HERE = Path(__file__).parent


@contextmanager
def installed(name, folder, edit=lambda _stack: None):
    """Build the application's image and yield a copy of its stack; remove stack and cluster afterwards."""
    docker("build", "--force-rm", "--tag", f"haop-test-{name}", str(HERE / name))
    stack = shutil.copytree(HERE / name / "stack", folder / f"{name}-{os.getpid()}")
    edit(stack)
    try:
        initialise_database(stack)
        yield stack
    except BaseException:
        print(compose(stack, "logs", "--timestamps", "--tail", "60"))
        for cluster in clusters(stack):
            support.print_logs(cluster)
        raise
    finally:
        remove(stack)


def initialise_database(stack):
    """The usual health check also passes for the temporary server of a first start, which has no TCP port."""
    compose(stack, "up", "--detach", "db")
    ready = ("exec", compose(stack, "ps", "--quiet", "db"), "pg_isready", "--host", "127.0.0.1")
    wait_until(lambda: try_docker(*ready).returncode == 0, deadline=60, pause=0.1, waiting_for="the database to answer")


def remove(stack):
    try:
        compose(stack, "down", "--volumes", "--timeout", "0")
    finally:
        for cluster in clusters(stack):
            support.destroy(cluster)
    mine = f"label=com.docker.compose.project={stack.name}"
    for volume in docker("volume", "ls", "--quiet", "--filter", mine).split():
        docker("volume", "rm", volume)
    assert leftovers(stack.name) + leftovers(f"{stack.name}-ha") == []


def clusters(stack):
    """The clusters in the stack's folder, including one whose adoption failed."""
    return [loaded(config.parent) for config in stack.glob("*/haop.toml")]


def up(stack, client):
    compose(stack, "up", "--detach", "--wait")
    client.port = int(compose(stack, "port", "app", str(client.container_port)).rpartition(":")[2])
    wait_until(client.answers, deadline=120, pause=0.1, waiting_for=f"{client.name} to answer")


def compose(stack, *arguments):
    """Run `docker compose` as the user does: in the stack's folder, without options."""
    done = subprocess.run(("docker", "compose", *arguments), cwd=stack, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()
