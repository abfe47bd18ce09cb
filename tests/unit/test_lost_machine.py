"""What `haop restore machine` makes of a stored project, on a machine that differs from the lost one."""

import socket
from pathlib import Path
from unittest.mock import MagicMock

import pytest
import yaml

from haop.application.compose_project import ComposeProject
from haop.core.operations import init
from haop.core.operations.other_machine import parse_spec
from haop.core.project import applied, env_file, rendering
from haop.errors import Refused
from haop.model.config.sizing import Machine
from haop.restore.machine import application, compose_files, machine, new_cluster, stored
from haop.restore.machine.stored import StoredProject
from tests import support

CONFIG = """
nodes = [{{name = "db1", port = {0}}}, {{name = "db2", port = {1}}}]
[cluster]
name = "shop"
postgres = 17
runtime = "compose"
[database]
name = "shop"
owner = "shop"
[postgres.sizing]
shared_buffers = "1GB"
"""


def adapted(monkeypatch, root, more="", memory=8, port=None):
    monkeypatch.setattr("haop.core.operations.sizing.measure", lambda *_: Machine(memory * 2**30, None))
    port = port or support.free_ports(2)
    config, lines = machine.adapted(CONFIG.format(port, port + 1) + more, root)
    return parse_spec(config), [line.split()[0] for line in lines]


def test_similar_machine_changes_nothing(monkeypatch, tmp_path):
    spec, changed = adapted(monkeypatch, tmp_path, memory=6)
    assert (spec.sizing, changed) == ({"shared_buffers": "1GB"}, [])


def test_each_thing_that_the_machine_lacks_is_left_out_and_named(monkeypatch, tmp_path):
    (tmp_path / "here").mkdir()
    more = f"""
[compose]
cpus = 999
init_scripts = "../gone"
volumes = ["{tmp_path}/here:/a", "{tmp_path}/gone:/b", "named:/c"]
[follow]
[web]
build = "../gone"
"""
    spec, changed = adapted(monkeypatch, tmp_path / "shop", more, memory=2)

    assert changed == [
        "[follow]", "[web]", "compose.init_scripts", "compose.volumes", "compose.cpus", "postgres.sizing.shared_buffers"
    ]  # fmt: skip
    assert spec.compose.volumes == (f"{tmp_path}/here:/a", "named:/c")
    assert spec.sizing == {"shared_buffers": "256MB"}


def test_port_in_use_is_replaced(monkeypatch, tmp_path):
    with socket.create_server(("127.0.0.1", port := support.free_ports(3))):
        spec, changed = adapted(monkeypatch, tmp_path, port=port)
    assert ([node.port for node in spec.nodes], changed) == ([port + 2, port + 1], ["ports"])


def lost(volume, name="shop", files=("docker-compose.yml",)):
    project = ComposeProject(name=name, folder="/srv/shop", files=[f"/srv/shop/{each}" for each in files])
    keys = {"image": "postgres:17", "command": ["-c", "search_path=$user"]}
    return compose_files.LostService(project=project, name="db", volume=volume, mount="/data", keys=keys)


@pytest.mark.parametrize(
    ("volume", "project", "here"),
    [
        ("shop_data", "shop", "shop_data"),
        ("prod_data", "prod", "prod_data"),
        ("external", "shop", "external"),
        ("/srv/shop/data", "shop", "{}/new/data"),
        ("/mnt/data", "shop", "/mnt/data"),
    ],
)
def test_stand_in_has_the_volume_that_the_applications_file_will_name(tmp_path, volume, project, here):
    found = compose_files.find(lost(volume, project), tmp_path / "new")

    document, name_file = map(yaml.safe_load, found.stand_in.values())
    assert document["name"] == name_file["name"] == project
    assert f"-p {project} " in found.command
    source = document["services"]["db"]["volumes"][0].removesuffix(":/data")
    assert document.get("volumes", {}).get(source, {}).get("name", source) == found.volume == here.format(tmp_path)
    assert document["services"]["db"]["command"] == ["-c", "search_path=$$user"]
    assert [Path(each).name for each in found.stand_in] == ["docker-compose.yml", "docker-compose.override.yml"]


def test_stand_in_takes_the_place_of_the_lost_file_and_not_of_one_with_its_name(tmp_path):
    (tmp_path / "prod.yaml").write_text("the user's")
    found = compose_files.find(lost("shop_data", files=("deploy/prod.yaml",)), tmp_path)
    assert [*found.stand_in] == [str(tmp_path / "deploy/prod.yaml")]
    assert "--project-directory . -f deploy/prod.yaml" in found.command


def test_missing_one_of_several_compose_files_is_refused(tmp_path):
    (tmp_path / "base.yml").touch()
    with pytest.raises(Refused, match=r"started with prod\.yml"):
        compose_files.find(lost("shop_data", files=("base.yml", "prod.yml")), tmp_path)


def test_parent_of_the_applications_folder_is_refused(tmp_path):
    (tmp_path / "shop").mkdir()
    for folder in (tmp_path, tmp_path / "shop"):
        (folder / "docker-compose.yml").touch()
    with pytest.raises(Refused, match=f"project is in {tmp_path}/shop"):
        compose_files.find(lost("shop_data"), tmp_path)


def test_only_the_projects_own_files_come_from_a_store():
    names = ("haop.toml", ".haop/tls/ca.key", "../.env", "/etc/x.key", ".haop/tls/../../x.key", "placement.json")
    assert [name for name in names if applied.is_portable(Path(name))] == ["haop.toml", ".haop/tls/ca.key"]


def test_stand_in_of_a_plain_container_is_another_compose_project_than_haops(monkeypatch, tmp_path):
    monkeypatch.setattr(application, "Docker", MagicMock())
    config = """
cluster = {name = "pg-ha", postgres = 17, runtime = "container"}
database = {name = "shop", owner = "shop"}
container.name = "pg"
backup.repository = "/mnt/backups"
"""
    stored = StoredProject(access=None, lineage=None, is_chosen=False, target="", files={})

    planned = application.plan(stored, config, tmp_path / "pg-ha", None)

    (document,) = map(yaml.safe_load, planned.found.stand_in.values())
    assert (document["name"], document["services"]["db"]["container_name"]) == ("pg-ha-database", "pg")


def test_cluster_over_hosts_comes_back_with_its_roles_settings_and_passwords_but_no_host(tmp_path):
    config = """
    cluster = {name = "shop", postgres = 17, runtime = "hosts", engine = "patroni", environment = "production"}
    database = {name = "shop", owner = "clerk", hba = ["host shop clerk scram-sha-256"]}
    databases = [{name = "wiki", owner = "wiki"}]
    roles = [{name = "reports"}]
    postgres.parameters = {work_mem = "9MB", "pg_stat_statements.max" = 200}
    compose = {image = "postgis/postgis:17-3.5"}
    hosts = [{name = "h1", docker = "ssh://ops@h1", address = "10.0.0.1"}]
    nodes = [{name = "db3", port = 5432}, {name = "db4", port = 5436}]
    """
    files = {"haop.toml": config, ".env": "CLUSTER_ID=lost\nDATABASE_PASSWORD='a$b'\nROLE_WIKI_PASSWORD=c\n"}
    packed = applied.encode({applied.OF_HOSTS + name: text.encode() for name, text in files.items()})
    new = rendering.project_files(
        init.specification(tmp_path, init.InitOptions(name="shop", postgres=17), "compose"), None
    )

    carried = new_cluster.carried_from_hosts(new, stored._unpack(packed.decode()))

    spec, theirs, values = parse_spec(carried["haop.toml"]), parse_spec(config), env_file.values(carried[".env"])
    for key in ("database", "owner", "hba", "databases", "roles", "parameters", "environment"):
        assert getattr(spec, key) == getattr(theirs, key)
    assert (bool(spec.hosts), spec.compose.image) == (False, theirs.compose.image)
    assert (values["DATABASE_PASSWORD"], values["ROLE_WIKI_PASSWORD"]) == ("a$b", "c")
    assert values["CLUSTER_ID"] != "lost"
