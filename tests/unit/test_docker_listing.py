"""Docker's list still shows a container that has just been stopped or removed."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
from docker.errors import NotFound

from haop.clients.docker import selinux, volumes
from haop.clients.docker.containers import Containers
from haop.core.runtimes.compose import preflight
from haop.errors import HaopError
from haop.steps.adoption.container import OldContainerClient
from tests import support

PORT = support.free_ports(1)


def engine(**states):
    """It lists all these containers as running; an inspection shows their states."""

    def inspect(name):
        if states[name] == "gone":
            raise NotFound(name)
        state = {"Status": states[name], "Running": states[name] == "running", "Restarting": False}
        return {"State": state, "Config": {"Env": [f"NAME={name}"]}}

    common = {"Labels": {"com.docker.compose.service": "db"}, "Ports": [{"PublicPort": PORT}]}
    common["Mounts"] = [{"Name": "shop_db1", "Source": "/volumes/shop_db1"}]
    listed = [{"Id": name, "Names": [f"/{name}"], **common} for name in states]
    return Mock(containers=lambda **_: listed, inspect_container=Mock(side_effect=inspect))


def stack(client):
    return Containers("shop", None, connect=lambda: client)


def move(client):
    old = OldContainerClient(client)
    old._run_in_volume = lambda *_: (0, "")
    old.move("old", "postgres:17", SimpleNamespace(volume="shop_db1"), "shop")


READERS = {
    "adopt": move,
    "volume": lambda client: volumes.check_adopted(client, "db1", "shop_db1"),
    "port": lambda client: preflight._check_free_port(stack(client), "db1", PORT),
    "fence": lambda client: stack(client).kill_volume_users("db1"),
}


@pytest.mark.parametrize("reader", READERS)
def test_only_a_container_that_still_runs_is_in_the_way(reader):
    READERS[reader](engine(old="exited", helper="gone"))
    with pytest.raises(HaopError, match="container other"):
        READERS[reader](engine(old="exited", other="running"))


@pytest.mark.parametrize("state", ["gone", "removing"])
def test_removed_container_is_not_that_of_its_service(state):
    client = engine(old=state, new="running")
    lines = SimpleNamespace(project=SimpleNamespace(name="shop"), service="db")
    assert stack(client).id("db") == OldContainerClient(client).of_service(lines)["Id"] == "new"


def test_removed_container_hides_no_variables_of_the_others():
    own = {"Config": {"Labels": {"com.docker.compose.project": "shop"}}}
    assert OldContainerClient(engine(job="gone", app="running")).variables(own) == [("NAME", "app")]


def test_proof_of_death_does_not_wait_for_an_inspection_of_the_dead_container():
    containers = stack(client := engine(own="exited"))
    containers.adopted, containers.visible_to_kernel = {"db": "shop_db1"}, lambda _: True
    assert containers.is_confirmed_dead("db", ())
    client.inspect_container.assert_not_called()


@pytest.mark.parametrize("source", ["/volumes/shop_db1", "/volumes/shop_db1/haop", "/volumes"])
def test_container_that_only_reads_the_data_is_neither_refused_nor_killed(source):
    client = engine(backup="running")
    client.inspect_volume.return_value = {"Mountpoint": "/volumes/shop_db1"}
    client.containers()[0]["Mounts"] = [{"Source": source, "RW": False}]
    for check in ("adopt", "volume", "fence"):
        READERS[check](client)
    client.kill.assert_not_called()
    assert [each["Id"] for each in volumes.readers(client, "shop_db1")] == ["backup"]


@pytest.mark.parametrize(
    ("option", "volume", "binds"),
    [
        ("name=selinux", "data", [["data:/volume:ro,z"]]),
        ("name=selinux", "/missing", []),
        ("name=apparmor", "data", []),
    ],
)
def test_data_are_relabelled_only_with_selinux(option, volume, binds):
    client = MagicMock(info=lambda: {"SecurityOptions": [option]})
    selinux.share(client, "postgres:17", volume)
    assert [call.kwargs["binds"] for call in client.create_host_config.call_args_list] == binds
