"""A sandbox ends by itself when its disk is down to the reserve."""

import secrets

import pytest

from haop.clients.docker import helpers, volumes
from haop.clients.docker.containers import Containers
from haop.restore.drill.scratch import Needs, NoRoom, Scratch
from tests.conftest import require_compose


def test_program_is_ended_at_the_reserve_and_its_files_are_removed():
    require_compose()
    name = f"scratch{secrets.token_hex(3)}"
    docker = Containers(name, name)
    scratch, needs = Scratch(docker, name), {"image": "debian:trixie-slim"}
    with scratch.open(Needs(purpose="store", **needs)) as unwatched:
        free, _ = unwatched.disk()
        with pytest.raises(NoRoom), scratch.open(Needs(purpose="server", reserve=2 * free, **needs)) as watched:
            watched.run("sleep", "60")
        assert not helpers.is_running(docker, f"{name}-server")

        with scratch.open(Needs(purpose="server", reserve=1024, **needs)) as watched:
            assert watched.run("sh", "-c", "sleep 1; nice") == "19\n"
            (mount,) = docker.client.inspect_container(watched.name)["Mounts"]
        assert not volumes.exists(docker.client, mount["Name"])
