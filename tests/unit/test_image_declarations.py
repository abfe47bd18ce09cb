"""What the nodes' image declares stays out of haop's containers, and its platform reaches them all."""

import os
import subprocess

import pytest
import yaml

from haop.clients.docker import libpq
from haop.core.cluster import Cluster
from haop.core.operations.init import InitOptions, initialise
from haop.core.project.loading import load
from haop.system.files import shipped

IMAGE = "postgis/postgis:18-3.6"


@pytest.mark.parametrize(("runtime", "engine"), [("compose", "streaming"), ("hosts", "patroni")])
def test_only_services_of_the_image_get_its_platform_and_their_own_settings(folder, runtime, engine):
    root = initialise(folder / "shop", InitOptions(runtime=runtime, engine=engine)).project.root
    config = root / "haop.toml"
    text = config.read_text().replace("\n[compose]", f'\n[compose]\nimage = "{IMAGE}"\nplatform = "linux/arm64"')
    config.write_text(f'{text}\n[backup]\nrepository = "/mnt/backups"\n[pooler]\n')
    files = [yaml.safe_load(text) for name, text in Cluster.of(load(root)).stack().items() if name.endswith(".yaml")]
    services = {name: service for file in files for name, service in file["services"].items()}
    of_image = (IMAGE, "haop-endpoint", "haop-patroni", "haop-pgbouncer")
    based = {name for name, service in services.items() if service["image"].startswith(of_image)}
    assert {"db1", "db2", "backup"} < based < services.keys()
    assert {name for name, service in services.items() if service.get("platform") == "linux/arm64"} == based
    assert [name for name in based if not {"user", "healthcheck"} <= services[name].keys()] == []


def test_scripts_and_commands_ignore_the_same_variables():
    environment = {"PATH": os.environ["PATH"], **dict.fromkeys((*libpq.VARIABLES, "PGDATA"), "x")}
    script = ("sh", "-c", '. "$0"; env', str(shipped("templates") / "common/lib.sh"))
    for argv in (script, libpq.with_only((), ["env"])):
        lines = subprocess.check_output(argv, env=environment, text=True).splitlines()
        assert [line for line in lines if line.startswith("PG")] == ["PGDATA=x"]
