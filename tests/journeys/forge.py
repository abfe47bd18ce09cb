"""Gitea on two hosts of the lab, each with an ordinary user. The second one's folder is empty."""

import re
import shutil
from contextlib import contextmanager
from functools import cache

import pytest

from haop.system.waiting import wait_until
from tests import checkout, support
from tests.applications.clients import FAILURES, Gitea
from tests.applications.installation import HERE
from tests.conftest import require_hosts
from tests.core.compose.stacks import docker
from tests.core.hosts import lab
from tests.journeys.account import BOOT, Account
from tests.journeys.images import images
from tests.journeys.owner import Shell

COMPOSE_FILE = "docker-compose.yml"
CLUSTER = "gitea-ha"
CONFIG = f"{CLUSTER}/haop.toml"
UPLOADS = "gitea/data/attachments"
GITEA_UID = 1000


class Forge:
    def __init__(self, hosts):
        # The first user of a machine often has the number of the application's user.
        self.first = Account(hosts[0], "anna", GITEA_UID, "gitea")
        self.second = Account(hosts[1], "ben", 1001, "gitea")
        self.shells = (self.first, self.second)
        self.uploads = {}  # the time at which each was acknowledged
        self._headers = {}

    def install(self):
        """Start Gitea with a plain PostgreSQL on the first host."""
        self.first.put(HERE / "gitea" / "stack", ".")
        self.first.run("docker", "compose", "up", "--detach", "db")
        ready = ("docker", "compose", "exec", "db", "pg_isready", "--host", "127.0.0.1")
        wait_until(lambda: not self.first.attempt(*ready).returncode, deadline=90, pause=0.5, waiting_for="db")
        client = self.start_application(self.first)
        client.log_in()
        self._headers = client.headers

    def client(self, shell):
        client = Gitea(self.uploads)
        client.host, client.port, client.headers = shell.host.address, Gitea.container_port, self._headers
        return client

    def start_application(self, shell):
        shell.run("docker", "compose", "up", "--detach")
        return self.await_application(shell)

    def await_application(self, shell):
        client = self.client(shell)
        wait_until(client.answers, deadline=120, pause=0.2, waiting_for=f"Gitea to answer on {shell.host.name}")
        return client

    def write(self, text):
        """Upload to the host that takes it, like a load balancer."""
        try:
            self.client(self.first).write(text)
        except TimeoutError:
            raise
        except FAILURES:
            self.client(self.second).write(text)


@contextmanager
def two_hosts(more_images=(), source=checkout.ROOT):
    """Both users have the haop of that source tree, and Gitea runs on the first host."""
    require_hosts()
    with lab.hosts(2, [build_gitea(), *images(), *more_images], BOOT) as hosts:
        forge = Forge(hosts)
        for shell in forge.shells:
            shell.create()
            shell.install(source)
        forge.install()
        yield forge


@cache
def build_gitea():
    if not shutil.which("micromamba"):
        pytest.skip("Gitea comes from conda-forge, and micromamba is not installed")
    with support.folder() as folder:
        context, channel = folder / "gitea", ("--override-channels", "--channel=conda-forge")
        Shell(None, folder).run("micromamba", "create", "--yes", f"--prefix={context}", *channel, "--no-deps", "gitea")
        shutil.copytree(HERE / "gitea", context, dirs_exist_ok=True)
        docker("build", "--force-rm", "--tag", "haop-test-gitea", str(context))
    return "haop-test-gitea"


def sql(shell, statement):
    return shell.run("docker", "compose", "exec", "-T", "db", "psql", "-XAt", "-U", "gitea", "-c", statement)


def on_follower(shell, statement):
    return shell.run(shell.python, "-m", "haop", "psql", "db1", "-XAtc", statement)


def rows_on_follower(shell):
    """The uploads that its database knows."""
    return set(on_follower(shell, "SELECT name FROM attachment").splitlines())


def has_file(shell, upload):
    """Whether the application's folder has the content of that upload."""
    content = ("--fixed-strings", "--line-regexp", upload)
    return not Shell(shell.host, shell.folder).attempt("grep", "--recursive", "--quiet", *content, UPLOADS).returncode


def change_password(shell, password):
    """As docs/adopt.md says."""
    former = re.search(r"DB_PASSWORD=(\S+)", shell.file(COMPOSE_FILE).read_text())[1]
    sql(shell, f"ALTER ROLE gitea PASSWORD '{password}'")
    shell.edit(COMPOSE_FILE, former, password)
    shell.run("docker", "compose", "up", "--detach")


def deploy(forge, shell, version, *, migrates=True):
    """A new image under the same tag. After its migration, every upload of an earlier version fails."""
    steps = ["FROM haop-test-gitea", f"RUN echo {version} >/version", *[f"ENV PGAPPNAME=v{version}"] * migrates]
    shell.run("sh", "-c", 'printf "%s\\n" "$@" | docker build --tag haop-test-gitea -', "sh", *steps)
    shell.run("docker", "compose", "up", "--detach")
    if migrates:
        sql(shell, f"ALTER TABLE attachment ADD CHECK (current_setting('application_name') >= 'v{version}') NOT VALID")
    forge.await_application(shell).write(f"With version {version} on {shell.host.name}")
