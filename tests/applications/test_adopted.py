"""Real applications that know only the host `db` are adopted as they are, and keep every write through each fault.

Each has a folder here: the Dockerfile of its image, and in `stack/` the files that its user would have.
"""

import json
import os
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.system.waiting import wait_until
from tests import support
from tests.applications.clients import MediaWiki, Miniflux, Synapse
from tests.applications.writers import writing
from tests.compose.stacks import docker, haop_subprocess, leftovers, loaded, try_docker
from tests.conftest import require_compose
from tests.guard.conftest import await_healthy, await_primary, await_watching

HERE = Path(__file__).parent
APPLICATIONS = [
    pytest.param(Miniflux, marks=pytest.mark.core("compose")),
    pytest.param(MediaWiki, marks=pytest.mark.matrix_only),
    pytest.param(Synapse, marks=pytest.mark.matrix_only),
]


@pytest.mark.parametrize("application", APPLICATIONS, ids=lambda application: application.name)
def test_adopted_application_keeps_writes_through_kill_hang_and_switchover(application, folder):
    require_compose()
    client, acknowledged = application(), set()
    with installed(client.name, folder) as stack:
        up(stack, client)
        client.log_in()
        process, files = application_process(stack), users_files(stack)

        with writing(client, "adoption", acknowledged):
            cluster = adopt(stack)
        assert users_files(stack) == files

        for name, fault in (("kill", cluster.runtime.kill), ("hang", cluster.runtime.pause)):
            await_watching(cluster)
            primary = support.primary_of(cluster)
            with writing(client, name, acknowledged):
                fault(primary)
                await_primary(cluster, but=primary)
            await_healthy(cluster)

        primary = support.primary_of(cluster)
        with writing(client, "switchover", acknowledged):
            haop(cluster.project.root, "switchover", "--yes")
        assert support.primary_of(cluster) != primary
        assert application_process(stack) == process
        assert acknowledged - client.read() == set()

        # A new process has no cache, so its reads come from the database.
        compose(stack, "down")
        up(stack, client)
        client.write("After down and up")
        assert {*acknowledged, "After down and up"} - client.read() == set()
        await_healthy(cluster)


@contextmanager
def installed(name, folder):
    """Build the application's image and yield a copy of its stack; remove stack and cluster afterwards."""
    docker("build", "--force-rm", "--tag", f"haop-test-{name}", str(HERE / name))
    stack = shutil.copytree(HERE / name / "stack", folder / f"{name}-{os.getpid()}")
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


def adopt(stack):
    """Pass free ports: parallel tests would choose the same default ports."""
    document = json.loads(haop(stack, "adopt", "db", "--yes", "--json", "--first-port", str(support.free_ports(5))))
    return loaded(stack / document["folder"])


def application_process(stack):
    return docker("inspect", "--format", "{{.Id}} {{.State.StartedAt}}", compose(stack, "ps", "--quiet", "app"))


def users_files(stack):
    """The user's files, except the override file, which the adoption writes."""
    return {path.name: path.read_bytes() for path in stack.iterdir() if path.is_file() and "override" not in path.name}


def haop(where, *arguments):
    done = haop_subprocess(where, *arguments, seconds=300)
    assert done.code == 0, done.out + done.err
    return done.out


def compose(stack, *arguments):
    """Run `docker compose` as the user does: in the stack's folder, without options."""
    done = subprocess.run(("docker", "compose", *arguments), cwd=stack, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()
