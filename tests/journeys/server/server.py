"""A host with the stacks: their installation, and the owner's commands."""

import json
import shlex
import sys
import time
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from tests.backup.files.other_databases import MARIADB_IMAGE, build_mariadb
from tests.conftest import require_hosts
from tests.core.compose.current_engine import require_engine
from tests.core.compose.stacks import build_test_image, try_docker
from tests.journeys.losses import offsite
from tests.journeys.losses.machine import ENGINE, Machine
from tests.journeys.losses.trial import guard_image
from tests.journeys.server import stacks
from tests.journeys.twins import hosts
from tests.releases.versions import released

RECOVERY_FILE = "/var/lib/haop/machine/machine-recovery.env"
RESTORE = "restore machine machine-recovery.env --production --yes"


@contextmanager
def machines(folder, count=3):
    """Yield hosts that are off, and a store."""
    require_hosts()
    require_engine()  # for its registry
    with (
        patch.object(hosts, "_COMMAND_SECONDS", 1500),
        hosts.prepared(count, ENGINE) as made,
        offsite.running("sftp", folder, made[0].gateway) as store,
    ):
        yield made, store


class Server(Machine):
    def __init__(self, host):
        """Boot the host. The owner works in the home folder."""
        begun = time.monotonic()

        def say(line):
            print(f"{host.name}: {time.monotonic() - begun:4.0f} s  {line}", file=sys.stderr)

        super().__init__(host, sys.executable, say)
        self.folder = self.haops_folder = "/srv/owner"
        host.start()

    def prepare(self):
        """Create the network of the proxy, and small images with only BusyBox and with only HAProxy."""
        self.run(f"""
            docker network create web
            docker run --rm --network none {hosts.POSTGRES["musl"]} tar -c bin opt/gnu etc/passwd etc/group |
                docker import --change 'ENV PATH=/usr/bin:/bin' - {stacks.BUSYBOX}
            docker run --rm --network none --user 0 --entrypoint sh haproxy:3.2 -c '
                cp "$(command -v haproxy)" /haproxy; tar -ch /haproxy $(ldd /haproxy | grep -o "/[^ ]*")' |
                docker import - {stacks.PROXY}""")

    def install(self, stack):
        folder = f"/srv/{stack.name}"
        for path, text in {**stack.files, **({"compose.yaml": stack.compose_file} if stack.services else {})}.items():
            self.put(f"{folder}/{path}", text)
        self.run(f"""cd {folder}; chmod +x www/cgi-bin/* 2>/dev/null || true
            {stack.before_start}
            {stack.run or "docker compose up --detach"}""")

    def install_nine(self):
        """Install all stacks but the late one. One is adopted, and has no store."""
        if try_docker("image", "inspect", stacks.OLD_POSTGRES).returncode:
            pytest.skip("needs .ci/more-postgres")
        build_mariadb()
        self.host.load([MARIADB_IMAGE, build_test_image("mediawiki"), stacks.OLD_POSTGRES, stacks.PYTHON])
        self.prepare()
        for stack in (*stacks.TEN, stacks.proxy([stack.name for stack in (*stacks.TEN, stacks.LATE)])):
            self.install(stack)
        self.succeeds(f"-C /srv/{stacks.ADOPTED.name} adopt db --yes")

    def protect_with_release(self, stack, store, *options):
        """Protect a stack with 0.6.0, in a prefix of its own."""
        with released("6e3001bc") as release:
            self.host.load([guard_image(release)])
            variables = shlex.join(f"{name}={value}" for name, value in store.variables.items())
            self.run(f"""cd /srv/{stack.name}; env {variables} {release.python} -m haop protect db --yes \\
                --backup /srv/own --offsite {store.url}-of-{self.host.name} {" ".join(options)}""")

    def succeeds(self, command, code=0, **variables):
        """Run haop, and return its output, or with --json its document."""
        done = self.haop(command, **variables)
        assert (done.returncode, self.tracebacks) == (code, []), done.stdout + done.stderr
        return json.loads(done.stdout) if command.endswith("--json") else done.stdout

    def containers(self):
        """Return the start and the restart policy of each running container that is not haop's own, by its name."""
        listed = self.run("docker ps --quiet | xargs --no-run-if-empty docker inspect")
        return {
            details["Name"]: (details["State"]["StartedAt"], details["HostConfig"]["RestartPolicy"]["Name"])
            for details in json.loads(listed or "[]")
            if details["Config"]["Labels"].get("com.docker.compose.project") != ""
            and "io.haop.cluster" not in details["Config"]["Labels"]
        }

    def image_ids(self):
        return {*self.run(f"docker inspect --format '{{{{.Image}}}}' {' '.join(self.containers())}").split()}

    def remove_images(self, ids):
        """Make sure that this host has none of these images, and nothing else of an application."""
        present = {*self.run("docker images --all --quiet --no-trunc").split()}
        if both := ids & present:
            self.run(f"docker rmi --force {' '.join(both)}")
        assert self.run("docker ps --all --quiet; docker volume ls --quiet; find /srv -type f") == ""
