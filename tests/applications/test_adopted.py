"""Real applications that know only the host `db` are adopted as they are, and keep every write through each fault.

Each has a folder here: the Dockerfile of its image, and in `stack/` the files that its user would have.
"""

import json

import pytest

from tests import support
from tests.applications.clients import MediaWiki, Synapse
from tests.applications.installation import compose, installed, up
from tests.applications.writers import writing
from tests.conftest import require_compose
from tests.core.compose.stacks import docker, haop_subprocess, loaded
from tests.guard.conftest import await_healthy, await_primary, await_watching


@pytest.mark.parametrize("application", [MediaWiki, Synapse], ids=lambda application: application.name)
@pytest.mark.soak  # each builds a large image; the journeys have Miniflux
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


def adopt(stack):
    """Pass free ports: parallel tests would choose the same default ports."""
    document = json.loads(
        haop(stack, "adopt", "db", "--yes", "--json", "--no-backup", "--first-port", str(support.free_ports(5)))
    )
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
