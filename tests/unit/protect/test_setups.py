"""Setups of Docker in which a container cannot be protected as usual. The answers are those of Docker 20.10."""

import os
import socket
import subprocess
from dataclasses import replace
from unittest.mock import MagicMock

import pytest

from haop.application.adoption_record import Mount
from haop.clients.docker import engine
from haop.errors import Refused
from haop.model.config.container import ContainerSpec
from haop.model.service import Endpoint
from haop.steps.protect import client, plan
from haop.steps.protect.runtime import ContainerRuntime
from tests.unit.samples.old_container import OLD

TASK = {"com.docker.swarm.task.id": "mssxlr2fczs05hec5deojbgg4", "com.docker.swarm.service.name": "shop_db"}


@pytest.mark.parametrize(
    ("change", "way_out"),
    [
        ({}, "docker service rm shop_db"),
        ({"running": False}, "docker service rm shop_db"),
        ({"mounts": (Mount("0" * 64, "/var/lib/postgresql/data", anonymous=True),)}, "pg_dump"),
        ({"mounts": ()}, "pg_dump"),
    ],
)
def test_swarm_task_is_refused_with_a_hint_that_keeps_its_data(tmp_path, change, way_out):
    with pytest.raises(Refused, match="task of the Swarm service shop_db") as raised:
        plan.examine(replace(OLD, swarm_service="shop_db", **change), tmp_path, None)
    assert way_out in raised.value.hint


def test_whole_restore_into_a_swarm_task_is_refused():
    runtime = MagicMock()
    runtime.server.inspect.return_value = {"Config": {"Labels": TASK}}
    runtime.server.client().container = replace(OLD, swarm_service="shop_db")
    with pytest.raises(Refused, match="task of the Swarm service shop_db"):
        ContainerRuntime.check_image(runtime)


@pytest.mark.parametrize(
    ("labels", "state", "is_found"), [(TASK, "running", True), (TASK, "exited", False), ({}, "exited", True)]
)
def test_ended_swarm_task_is_no_container_that_could_be_started(labels, state, is_found):
    containers = MagicMock()
    containers.wanted = ContainerSpec(name="db")
    containers.client.containers.return_value = [{"Names": ["/db"], "Labels": labels, "State": state}]
    assert bool(client.WithUsersContainer._candidates(containers)) is is_found


def docker_with(option, folder):
    docker = MagicMock()
    docker.version.return_value = {}
    docker.info.return_value = {"SecurityOptions": ["name=seccomp,profile=default", option], "DockerRootDir": folder}
    return docker


@pytest.mark.parametrize(
    ("root", "needs_host_network", "reason"),
    [(200000, True, "network"), (1000, True, "network"), (200000, False, "private files")],
)
def test_userns_remap_is_refused_with_what_it_prevents(monkeypatch, root, needs_host_network, reason):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    docker = docker_with("name=userns", f"/var/lib/docker/{root}.{root}")
    with pytest.raises(Refused, match=f"userns-remap: .*{reason}"):
        engine.require_capable(docker, needs_host_network=needs_host_network)


@pytest.mark.parametrize(
    ("option", "folder", "needs_host_network"),
    [("name=userns", "/var/lib/docker/1000.1000", False), ("name=rootless", "/home/ana/.local/share/docker", True)],
    ids=["a cluster whose root is the operator", "rootless"],
)
def test_other_user_namespaces_are_no_problem(option, folder, needs_host_network):
    facts = docker_with(option, folder).info()
    assert engine.remapping_problem(facts, 1000, needs_host_network=needs_host_network) is None


@pytest.mark.parametrize("is_same_network", [True, False], ids=["rootless from 29.5 on", "rootless before 29.5"])
def test_backup_service_gets_the_published_port_only_in_the_network_of_haop(is_same_network):
    def execute(_service, *argv):
        output = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
        return output if is_same_network else output.replace("net:[", "net:[1")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        published = Endpoint(*listener.getsockname())
        ports = {"5432/tcp": [{"HostIp": published.host, "HostPort": str(published.port)}]}
        found = {
            "HostConfig": {"NetworkMode": "shop_default"},
            "NetworkSettings": {"Networks": {"shop_default": {"IPAddress": "127.0.0.2"}}, "Ports": ports},
        }
        routes = client.routes(MagicMock(execute=execute), found, 5432, is_local=False)
    assert routes == (published, published if is_same_network else Endpoint("127.0.0.2", 5432))
