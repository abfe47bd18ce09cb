"""A stack that only Docker Compose has started outlives haop, its folder, a power cut and its primary."""

import json
import re
import shutil
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.core.state import directory
from haop.system.clock import current_moment
from haop.system.waiting import wait_until
from tests.applications.clients import PASSWORD, Miniflux
from tests.applications.writers import writing
from tests.conftest import require_hosts
from tests.core.hosts import lab
from tests.journeys.images import images
from tests.journeys.owner import DOCKERD, Shell
from tests.monitoring.receiver import Receiver

ROOT = Path(__file__).parents[2]


@pytest.mark.timeout(600)
def test_stack_survives_without_haop_and_its_folder(folder):
    require_hosts()
    with lab.hosts(1, images(), DOCKERD) as (host,), Receiver(host.gateway).running() as receiver:
        owner, client, acknowledged = Owner(host, folder), Miniflux(), set()
        with owner.cleaned_up():
            owner.install_haop()
            files = start_with_compose_alone(owner, receiver)
            start_miniflux(owner, client, files[".env"])
            await_redundancy(owner, "db1")
            client.write("Before the power cut")

            owner.delete("shop", "installed")
            host.power_off()
            booted = current_moment().seconds
            host.start()
            wait_until(client.answers, deadline=90, pause=0.2, waiting_for="Miniflux to answer after the power cut")
            await_redundancy(owner, "db1")
            wait_until(lambda: watches(owner, booted), deadline=60, pause=0.2, waiting_for="the guard to watch")

            with writing(client, "failover", acknowledged):
                sender = owner.sql("db1", "SELECT pid FROM pg_stat_replication")
                owner.run("docker", "exec", "--user", "postgres", "shop-db1-1", "sh", "-c", f"kill -STOP {sender}")
                for number in range(20):
                    client.write(text := f"Only on db1 {number}")
                    acknowledged.add(text)
                assert owner.sql("db2", "SELECT count(*) FROM categories WHERE title LIKE 'Only on%'") == "0"
                owner.run("docker", "kill", "shop-db1-1")
            assert acknowledged | {"Before the power cut"} <= client.read()
            message = "shop: db2 is the primary now"
            wait_until(lambda: message in receiver.titles(), deadline=60, pause=0.2, waiting_for="the alert")
            await_redundancy(owner, "db2")
            assert [*folder.iterdir()] == [], "nothing has needed or written the folder"

            owner.install_haop()
            owner.haop("join", "shop")
            assert {name: (folder / "shop" / name).read_text() for name in files} == files
            assert json.loads(owner.haop("-C", "shop", "status", "--json"))["primary"] == "db2"
            assert re.search(r"init done.*guard failover db2 done", owner.haop("-C", "shop", "events"), re.DOTALL)


class Owner(Shell):
    """One with a copy of haop that can be deleted."""

    cluster_id = ""

    def install_haop(self):
        for name in ("haop", "templates", "compose"):
            shutil.copytree(ROOT / name, self.folder / "installed" / name)

    def haop(self, *words):
        return self.run(sys.executable, "-P", "-m", "haop", *words, PYTHONPATH=str(self.folder / "installed"))

    def delete(self, *names):
        for name in names:
            shutil.rmtree(self.folder / name)

    def sql(self, node, statement):
        script = 'PGPASSWORD=$(cat /run/secrets/superuser_password) psql -XAt -h 127.0.0.1 -U postgres -d app -c "$0"'
        return self.run("docker", "exec", f"shop-{node}-1", "sh", "-c", f"{script} || true", statement)

    @contextmanager
    def cleaned_up(self):
        try:
            yield
        except BaseException:
            script = "docker ps -a; for each in haop_apply guard notify db1 db2; do docker logs shop-$each-1 2>&1; done"
            print(self.run("sh", "-c", f"{script}; true"))
            raise
        finally:
            self.host.power_off()
            if home := directory.for_cluster(self.cluster_id):  # the host shares that folder with this machine
                shutil.rmtree(home, ignore_errors=True)


def start_with_compose_alone(owner, receiver):
    """Returns the files that are not rendered."""
    owner.haop("init", "shop", "--postgres", "18", "--no-backup")
    project = owner.folder / "shop"
    config = re.sub(r"(?ms)(^\[redis\].*?enabled = )true", r"\1false", (project / "haop.toml").read_text())
    (project / "haop.toml").write_text(config.replace("# [notify]", "[notify]"))
    env = f"{(project / '.env').read_text()}NOTIFY_URLS={receiver.url}\n"
    (project / ".env").write_text(env)
    owner.cluster_id = value(env, "CLUSTER_ID")
    owner.haop("-C", "shop", "render")
    owner.run("docker", "compose", "--env-file", "shop/.env", "-f", "shop/stack/compose.yaml", "up", "--detach")
    return {
        name: (project / name).read_text() for name in ("haop.toml", ".env", ".haop/tls/ca.crt", ".haop/tls/ca.key")
    }


def start_miniflux(owner, client, env):
    variables = {
        "DATABASE_URL": f"postgres://app:{value(env, 'DATABASE_PASSWORD')}@db/app?sslmode=require",
        "RUN_MIGRATIONS": "1",
        "CREATE_ADMIN": "1",
        "ADMIN_USERNAME": "admin",
        "ADMIN_PASSWORD": PASSWORD,
    }
    options = ("--detach", "--restart", "unless-stopped", "--network", "shop", "--publish", "8080:8080")
    owner.run("docker", "run", *options, *(f"--env={name}" for name in variables), "haop-test-miniflux", **variables)
    client.host, client.port = owner.host.address, 8080
    wait_until(client.answers, deadline=120, pause=0.2, waiting_for="Miniflux to answer")
    # With a password, Miniflux computes a bcrypt hash for each request.
    owner.sql("db1", "INSERT INTO api_keys (user_id, token, description) VALUES (1, 'of-the-journey', 'journey')")
    client.headers = {"X-Auth-Token": "of-the-journey"}


def await_redundancy(owner, primary):
    streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    wait_until(lambda: owner.sql(primary, streaming) == "1", deadline=90, pause=0.5, waiting_for="a streaming standby")


def watches(owner, since):
    """Whether the guard has seen the primary since that time."""
    if not (status := directory.for_cluster(owner.cluster_id) / "guard" / "state.json").exists():
        return False
    seen = json.loads(status.read_text())
    return (seen["primary"], seen["doing"]) == ("db1", "watches") and seen["beat"] > since


def value(env, key):
    return re.search(rf"(?m)^{key}=(.*)", env)[1]
