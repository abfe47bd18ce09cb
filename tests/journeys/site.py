"""Miniflux on hosts of the lab, adopted on the first one, with backups and alerts."""

import re
import shutil
from contextlib import contextmanager

from haop.core.state import directory
from haop.guard import config as guard
from haop.system.waiting import wait_until
from tests.applications.clients import Miniflux
from tests.applications.installation import HERE
from tests.conftest import require_hosts
from tests.core.compose.stacks import docker
from tests.core.hosts import lab
from tests.journeys.images import images
from tests.journeys.owner import DOCKERD, Shell
from tests.monitoring.receiver import Receiver

COMPOSE_FILE = "docker-compose.yml"
OLD = "miniflux-ha"
ALERT_SECONDS = 60


class Site:
    """The hosts, each with the application's folder once it has got a copy."""

    def __init__(self, hosts, folder, receiver):
        self.hosts, self.folder, self.receiver = hosts, folder, receiver
        self.shells = [Shell(host, folder / host.name / "miniflux") for host in hosts]
        self.backups = folder / "disk" / "backups"
        self.acknowledged = set()
        self.backups.parent.mkdir()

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


@contextmanager
def site_of(count, folder, more_images=()):
    require_hosts()
    with (
        lab.hosts(count, [*images(), build_notifier(), *more_images], DOCKERD) as hosts,
        Receiver(hosts[0].gateway).running() as receiver,
    ):
        try:
            yield Site(hosts, folder, receiver)
        finally:
            for host in hosts:
                host.power_off()
            for env in folder.glob(f"h*/miniflux/{OLD}/.env"):  # the hosts share that folder with this machine
                shutil.rmtree(
                    directory.for_cluster(re.search(r"(?m)^CLUSTER_ID=(.*)", env.read_text())[1]), ignore_errors=True
                )


def build_notifier():
    notifier = guard.image(with_prometheus=True)["image"]
    docker("build", "--force-rm", "--tag", notifier, str(guard.image_folder()))
    return notifier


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
    shell.haop("adopt", "db", "--yes", "--no-backup-files", "--backup", str(site.backups))
    config, env = shell.folder / OLD / "haop.toml", shell.folder / OLD / ".env"
    config.write_text(
        config.read_text().replace('durability = "async"', 'durability = "sync"').replace("# [notify]", "[notify]")
    )
    env.write_text(f"{env.read_text()}NOTIFY_URLS={site.receiver.url}\n")
    shell.haop("up", "--yes")
    return client
