"""A host of the lab with plain Compose stacks. `haop list` examines a whole machine, so it must not see other tests."""

import json
from contextlib import contextmanager
from pathlib import Path

from haop.core.project import identity
from haop.diagnostics.inventory import projects
from haop.diagnostics.inventory.discovery import Trace
from haop.guard import config as guard
from haop.system.files import built_image_tag, shipped
from haop.system.waiting import wait_until
from tests.core.compose.stacks import docker
from tests.core.hosts import lab
from tests.journeys.account import BOOT
from tests.journeys.owner import Shell

IMAGE = "postgres:18"
DATABASE = {"image": IMAGE, "environment": {"POSTGRES_PASSWORD": "secret"}}


@contextmanager
def host():
    """Yield a host with its own /srv, /var/lib and accounts. It reaches no mirror, so it gets haop's images built."""
    endpoint = shipped("compose") / "endpoint"
    tags = guard.image()["image"], built_image_tag("haop-endpoint", endpoint / "Dockerfile", base=IMAGE)
    docker("build", "--force-rm", "--tag", tags[0], "--build-arg", "PROMETHEUS=no", str(guard.image_folder()))
    docker("build", "--force-rm", "--tag", tags[1], "--build-arg", f"BASE={IMAGE}", str(endpoint))
    with lab.hosts(1, [IMAGE, *tags], BOOT) as (made,):
        yield made


class Root(Shell):
    """Root's shell on that host. What haop keeps in a home stays on the host."""

    def __init__(self, host, folder="/srv"):
        super().__init__(host, Path(folder))
        Shell(host, "/").run("mkdir", "--parents", str(folder), "/srv/root")

    @property
    def login(self):
        return (*self.host.inside, "env", "HOME=/srv/root", "XDG_STATE_HOME=/srv/root/state")


def listed_alone(root):
    """Return what `haop list` says of the project in one folder. It looks at no other project of this machine."""
    records = identity.records_of(root)
    state_directory = records if records in identity.state_directories() else None
    *_, summary = projects.examine(Trace(name=root.name, folder=root, state_directory=state_directory))
    return summary


def start_stack(shell, **more_services):
    """Start a stack with the service db in the shell's folder."""
    services = {"db": {**DATABASE, "volumes": ["data:/var/lib/postgresql"]}, **more_services}
    text = json.dumps({"services": services, "volumes": {"data": {}}})
    shell.run("sh", "-c", 'echo "$0" >compose.yaml', text)
    shell.run("docker", "compose", "up", "--detach")
    await_server(shell, f"{shell.folder.name}-db-1")


def await_server(shell, container):
    ready = ("docker", "exec", container, "pg_isready", "--host=127.0.0.1")
    wait_until(lambda: not shell.attempt(*ready).returncode, deadline=120, pause=0.5, waiting_for=container)


@contextmanager
def frozen(shell, container):
    """Stop all processes of a container with SIGSTOP. Docker still calls it running, and its port accepts."""
    pids = shell.run("docker", "top", container, "-o", "pid").split()[1:]
    shell.attempt("kill", "-STOP", *pids)  # one of them may have ended meanwhile
    try:
        yield
    finally:
        shell.attempt("kill", "-CONT", *pids)
