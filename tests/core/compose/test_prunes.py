"""An adopted stack on a host of its own, whose current engine is pruned."""

import json
import os
import subprocess
import sys
from functools import partial

import pytest

from haop.clients.docker.compose import build
from haop.clients.docker.daemon import Docker
from haop.core.engines.patroni.services import PROXY_IMAGE
from haop.guard import config as guard
from haop.system.files import built_image_tag, shipped
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.current_engine import DOCKERD, IMAGE, PATH, STACK, UNPACKED, require_engine
from tests.core.hosts import lab

KEEPERS = ("ps", "--all", "--quiet", "--filter=label=io.haop.keeper")


class Shop:
    def __init__(self, host, folder):
        self.host, self.folder = host, folder
        (folder / "docker").mkdir()
        (folder / "docker/cli-plugins").symlink_to(UNPACKED / "usr/libexec/docker/cli-plugins")
        self._environment = {**os.environ, "PATH": PATH, "DOCKER_CONFIG": str(folder / "docker")}
        self.docker = partial(self._run, "docker")
        self.compose = partial(self.docker, "compose", "--project-directory", folder)
        self.haop = partial(self._run, sys.executable, "-m", "haop", "-C", folder)

    def _run(self, *argv, check=True):
        argv = (*self.host.inside, *argv)
        done = subprocess.run(argv, env=self._environment, capture_output=True, text=True, check=False)
        assert not (check and done.returncode), done.stdout + done.stderr
        return done.stdout.strip()

    def prune(self):
        self.docker("system", "prune", "--all", "--volumes", "--force")
        self.docker("volume", "prune", "--all", "--force")

    def sql(self, text):
        psql = partial(self.docker, "exec", "shop-db-1", "psql", "-Ushop", "-Atqc", text, check=False)
        return wait_until(psql, deadline=90, pause=1, waiting_for=text)

    def running(self):
        return set(self.docker("ps", "--format={{.Names}}").split())

    def await_standby(self, name):
        self.sql(f"SELECT 1 FROM pg_stat_replication WHERE application_name = '{name}' AND state = 'streaming'")


def built_here(name):
    """The host has no network for a build."""
    recipe = shipped("compose") / name
    image = built_image_tag(f"haop-{name}", recipe / "Dockerfile", base=IMAGE)
    if not Docker().has_image(image):
        build(image, recipe, {"BASE": IMAGE}, print)
    return image


@pytest.fixture
def shop(folder):
    require_engine()
    images = [IMAGE, PROXY_IMAGE, guard.image()["image"], built_here("endpoint"), built_here("pgbouncer")]
    with support.folder() as backups, lab.hosts(1, images, DOCKERD) as (host,):
        made = Shop(host, folder)
        (folder / "compose.yaml").write_text(STACK.format(name="shop", image=IMAGE))
        made.compose("up", "--detach", "--wait")
        made.haop("adopt", "db", "--yes", "--stop-with-stack", "--backup", backups)
        with (folder / "shop-ha/haop.toml").open("a") as config:
            config.write("\n[pooler]\n\n[notify]\n")
        with (folder / "shop-ha/.env").open("a") as secrets:
            secrets.write("\nNOTIFY_URLS=json://127.0.0.1:9/alerts\n")
        made.haop("up")
        yield made


def test_stack_starts_and_fails_over_after_prunes_a_reboot_and_a_new_image(shop):
    shop.sql("CREATE TABLE orders AS SELECT 42 AS id; TABLE orders")
    before = shop.running()
    assert {"shop-ha-pooler-1", "shop-ha-backup-1"} <= before
    shop.prune()
    shop.compose("down", "--volumes", "--rmi", "all")
    shop.prune()
    os.sync()
    shop.host.power_off()
    shop.host.start()
    shop.prune()

    shop.compose("up", "--detach")

    assert shop.sql("TABLE orders") == "42"
    wait_until(lambda: shop.running() == before, deadline=60, pause=1, waiting_for="all services, and no keeper")
    shop.await_standby("db2")

    # The containerd store drops the former image.
    (context := shop.folder / "image").mkdir()
    (context / "Dockerfile").write_text(f"FROM {IMAGE}\nRUN touch /newer\n")
    name = json.loads(shop.docker("inspect", "shop-ha-db1-1"))[0]["Config"]["Image"]
    shop.docker("build", "--network=none", "--tag", name, context)
    assert json.loads(shop.haop("status", "--json", check=False))["primary"] == "db1"
    shop.docker("rm", "--force", "shop-ha-db1-1")
    shop.prune()
    shop.await_standby("db1")
    assert shop.sql("UPDATE orders SET id = 43 RETURNING id") == "43"

    shop.compose("stop")
    assert shop.docker(*KEEPERS)
    shop.prune()
    assert "warning: endpoint is stopped" in shop.haop("up", check=False)
    assert not shop.docker(*KEEPERS)
    shop.compose("up", "--detach")
    assert shop.sql("TABLE orders") == "43"
    assert "other image" in shop.haop("events", "--json")
