"""An adopted application moves to three hosts, and outlives the first and then the second, with its files unchanged."""

import json
import re
import shutil
import time
from contextlib import contextmanager

import pytest

from haop.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.guard import config as guard
from haop.project.placement import home_of
from haop.system.waiting import wait_until
from tests import support
from tests.applications.clients import Miniflux
from tests.applications.installation import HERE
from tests.applications.writers import writing
from tests.compose.stacks import docker
from tests.conftest import require_hosts
from tests.hosts import lab
from tests.hosts.support import image
from tests.journeys.owner import DOCKERD, Shell
from tests.journeys.test_without_haop import IMAGE, images
from tests.monitoring.receiver import Receiver

pytestmark = [pytest.mark.matrix_only, pytest.mark.timeout(2400)]

COMPOSE_FILE = "docker-compose.yml"
OLD, NEW = "miniflux-ha", "on-hosts"
ALERT_SECONDS = 60


class Site:
    """The hosts, each with the application's folder once it has got a copy."""

    def __init__(self, hosts, folder, receiver):
        self.hosts, self.folder, self.receiver = hosts, folder, receiver
        self.shells = [Shell(host, folder / host.name / "miniflux") for host in hosts]
        self.backups = folder / "disk" / "backups"
        self.acknowledged = set()
        self.backups.parent.mkdir()
        for host in hosts:
            self.mount_disk(host)

    def mount_disk(self, host):
        """The hosts share this machine's files; each needs a disk of its own for backups."""
        (disk := host.folder / "disk").mkdir(exist_ok=True)
        Shell(host, "/").run("mount", "--bind", str(disk), str(self.backups.parent))

    def start_application(self, shell):
        shell.run("docker", "compose", "up", "--detach", "--wait")
        client = Miniflux()
        client.host, client.port, client.headers = shell.host.address, 8080, {"X-Auth-Token": "of-the-journey"}
        wait_until(client.answers, deadline=120, pause=0.2, waiting_for="Miniflux to answer")
        return client

    def copy_application(self, shell):
        """As git would: without haop's passwords and records."""
        shutil.copytree(self.shells[0].folder, shell.folder, ignore=shutil.ignore_patterns(".env", ".haop", OLD))
        shell.haop("join")
        return self.start_application(shell)

    @contextmanager
    def restore_point(self, shell, client, name):
        """The block begins after it; afterwards the table is restored to it, and has just the rows of that moment."""
        expected = client.read()
        shell.haop("restore-point", name)
        yield
        schema = re.search(r"restored_\w+", shell.haop("restore", "--table", "public.categories", "--to-name", name))[0]
        assert set(sql(shell, f"SELECT title FROM {schema}.categories").splitlines()) == expected

    def lose(self, host, shell, client):
        """It has the primary at that moment."""
        node = f"db{self.hosts.index(host) + 3}"
        if json.loads(shell.haop("status", "--json"))["primary"] != node:
            shell.haop("switchover", "--to", node, "--yes")
        self.receiver.messages.clear()
        with writing(client, f"loss of {host.name}", self.acknowledged):
            host.power_off()
            lost_at = time.time()
            title = f"{NEW}: the host {host.name} ({host.address}) does not answer"
            wait_until(lambda: title in self.receiver.titles(), deadline=180, pause=0.2, waiting_for="the message")
        (message,) = (each for each in self.receiver.messages if each["title"] == title)
        print(f"{host.name} was named after {message['received'] - lost_at:.0f} s: {self.receiver.titles()}")
        assert message["received"] - lost_at < ALERT_SECONDS
        assert self.acknowledged <= client.read()


@pytest.fixture
def site(folder, monkeypatch):
    require_hosts()
    monkeypatch.delenv("HAOP_TIME_SCALE", raising=False)
    notifier = guard.image(with_prometheus=True)["image"]
    docker("build", "--force-rm", "--tag", notifier, str(guard.image_folder()))
    with support.folder() as other:
        needed = [*images(), notifier, image(other / "alone", 18), ETCD_IMAGE, PROXY_IMAGE]
    with lab.hosts(3, needed, DOCKERD) as hosts, Receiver(hosts[0].gateway).running() as receiver:
        made = Site(hosts, folder, receiver)
        try:
            yield made
        finally:
            hosts[0].power_off()
            for env in folder.glob(f"h1/miniflux/{OLD}/.env"):  # the hosts share that folder with this machine
                shutil.rmtree(home_of(re.search(r"(?m)^CLUSTER_ID=(.*)", env.read_text())[1]), ignore_errors=True)


def sql(shell, statement):
    """As the application's own manual says."""
    return shell.run("docker", "compose", "exec", "-T", "db", "psql", "-XAt", "-U", "miniflux", "-c", statement)


def adopt(site, before=lambda _shell: None):
    shell = site.shells[0]
    shutil.copytree(HERE / "miniflux" / "stack", shell.folder)
    file = shell.folder / COMPOSE_FILE
    file.write_text(file.read_text().replace("127.0.0.1::8080", "8080:8080"))
    shell.run("docker", "compose", "up", "--detach", "db")
    ready = ("docker", "compose", "exec", "db", "pg_isready", "--host", "127.0.0.1")
    wait_until(lambda: not shell.attempt(*ready).returncode, deadline=90, pause=0.5, waiting_for="the database")
    client = site.start_application(shell)
    sql(shell, "INSERT INTO api_keys (user_id, token, description) VALUES (1, 'of-the-journey', 'journey')")
    before(shell)
    shell.haop("adopt", "db", "--yes", "--backup", str(site.backups))
    config, env = shell.folder / OLD / "haop.toml", shell.folder / OLD / ".env"
    config.write_text(
        config.read_text().replace('durability = "async"', 'durability = "sync"').replace("# [notify]", "[notify]")
    )
    env.write_text(f"{env.read_text()}NOTIFY_URLS={site.receiver.url}\n")
    shell.haop("up", "--yes")
    return client


def move(site, client):
    Shell(site.hosts[2], "/").run("docker", "rmi", IMAGE)  # only the first host has it
    with writing(client, "move", site.acknowledged):
        site.shells[0].haop("move", NEW, *(f"--host={host.option}" for host in site.hosts), "--yes")
    assert site.acknowledged <= client.read()


def hints(shell):
    findings = json.loads(shell.haop("status", "--json", code=3))["findings"]
    return " ".join(finding["hint"] or "" for finding in findings)


def test_application_outlives_two_hosts(site):
    (h1, h2, _), (first, second, third) = site.hosts, site.shells
    client = adopt(site)
    own_file = (first.folder / COMPOSE_FILE).read_bytes()
    move(site, client)
    first.haop("-C", OLD, "down", "--volumes", "--yes")
    first.haop("backup")
    client.write("After the old cluster")
    assert json.loads(first.haop("status", "--json"))["cluster"] == NEW
    plain = ("docker", "compose", "exec", "-T", "db", "/usr/lib/postgresql/18/bin/psql", "sslmode=disable host=db")
    assert "pg_hba.conf rejects" in first.attempt(*plain, "-U", "postgres").stderr, "haop's roles need TLS"

    client, spare = site.copy_application(second), site.copy_application(third)
    with site.restore_point(second, client, "before-the-first"):
        site.lose(h1, second, client)
        assert not re.search(r"--node (db3|\w+-h1|backup|notify)\b(?!-)|docker logs", hints(second))
        assert json.loads(second.haop("backup", "list", "--json"))["backups"]
    with site.restore_point(second, client, "after-the-first"):
        client.write("Between the losses")

    h1.lose_data()
    h1.start()
    site.mount_disk(h1)
    repository = re.search(r'(?m)^repository = "(.*?)"', (second.folder / NEW / "haop.toml").read_text())[1]
    Shell(h1, "/").run("sh", "-c", 'rm -rf "$0"; mkdir "$0"', repository)
    with writing(client, "replacement", site.acknowledged):
        second.haop("up", "--prune", "--yes")
    second.haop("backup")

    with site.restore_point(third, spare, "before-the-second"):
        site.lose(h2, third, spare)
    expected = spare.read()
    third.haop("restore-point", "after-the-second")
    spare.write("A mistake")
    third.haop("restore", "--to-name", "after-the-second", "--yes", code=3)
    wait_until(spare.answers, deadline=30, waiting_for="Miniflux to answer")
    sql(third, "SELECT")
    assert set(sql(third, "SELECT title FROM categories").splitlines()) == expected
    assert (third.folder / COMPOSE_FILE).read_bytes() == own_file


def test_move_back_returns_the_service_with_every_write(site):
    first, client = site.shells[0], adopt(site)
    lines = (first.folder / "docker-compose.override.yml").read_bytes()
    move(site, client)
    first.haop("backup")  # else the failover may end the first one
    primary = json.loads(first.haop("status", "--json"))["primary"]
    with writing(client, "failover", site.acknowledged):
        Shell(site.hosts[int(primary[2:]) - 3], "/").run("docker", "kill", f"{NEW}-{primary}-1")
    first.haop("up", "--yes")
    report = json.loads(first.haop("drill", "run", "endpoint-killed", "--yes", "--json"))
    assert (report["settings"]["route"], report["lost"]) == ("endpoint", [])
    first.run("docker", "compose", "stop", "db")
    wait_until(lambda: "db is stopped on h1" in str(site.receiver.messages), deadline=180, waiting_for="the alert")
    first.run("docker", "compose", "up", "--detach", "db")
    with writing(client, "move back", site.acknowledged):
        first.haop("move", "--back", "--yes")
    assert site.acknowledged <= client.read()
    assert (first.folder / "docker-compose.override.yml").read_bytes() == lines
    first.haop("-C", NEW, "down", "--volumes", "--yes")
    client.write("After the new cluster")
    assert json.loads(first.haop("status", "--json"))["cluster"] == OLD


@pytest.mark.soak_only
def test_move_of_5_gb_under_load_stops_writes_for_at_most_10_s(site):
    """The gap is the longest time between two commits of the application, by the server's clock."""
    first, pgbench = site.shells[0], ("pgbench", "--username=miniflux", "--host=db", "--no-vacuum")
    fill = ("docker", "compose", "exec", "-T", "db", "pgbench", "--username=miniflux", "--initialize", "--scale=340")
    client = adopt(site, lambda shell: shell.run(*fill, "--init-steps=dtGp"))
    sql(first, "ALTER TABLE categories ADD at timestamptz DEFAULT clock_timestamp()")
    password = re.search(r"POSTGRES_PASSWORD\W+(\w+)", (first.folder / COMPOSE_FILE).read_text())[1]
    load = f"while :; do PGPASSWORD={password} {' '.join(pgbench)} --client=4 --rate=100 --time=3600; sleep 0.1; done"
    first.run("docker", "run", "--detach", "--network=miniflux_default", "--entrypoint=sh", IMAGE, "-c", load)
    move(site, client)
    gaps = "SELECT extract(epoch FROM at - lag(at) OVER (ORDER BY at)) FROM categories WHERE title LIKE 'During%'"
    gap = float(sql(first, f"SELECT max(gap) FROM ({gaps}) AS gaps (gap)"))
    facts = sql(first, "SELECT pg_size_pretty(pg_database_size('miniflux')), count(*) FROM pgbench_history")
    print(f"writes stopped for {gap:.1f} s; size and transactions of pgbench: {facts}")
    assert gap <= 10
