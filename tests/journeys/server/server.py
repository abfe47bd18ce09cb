"""A host with the stacks: their installation, and the owner's commands."""

import json
import sys
import time

from tests.journeys.losses.machine import Machine
from tests.journeys.server.stacks import BUSYBOX
from tests.journeys.twins.hosts import POSTGRES

RECOVERY_FILE = "/var/lib/haop/machine/machine-recovery.env"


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
        """Create the network of the proxy, and a small image with the BusyBox of the database's image."""
        self.run(f"""
            docker network create web
            docker run --rm --network none {POSTGRES["musl"]} tar -c bin opt/gnu etc/passwd etc/group |
                docker import --change 'ENV PATH=/usr/bin:/bin' - {BUSYBOX}""")

    def install(self, stack):
        folder = f"/srv/{stack.name}"
        for path, text in {**stack.files, **({"compose.yaml": stack.compose_file} if stack.services else {})}.items():
            self.put(f"{folder}/{path}", text)
        self.run(f"""cd {folder}; chmod +x www/cgi-bin/* 2>/dev/null || true
            {stack.before_start}
            {stack.run or "docker compose up --detach"}""")

    def succeeds(self, command, code=0, **variables):
        """Run haop, and return its output, or with --json its document."""
        done = self.haop(command, **variables)
        print(done.stdout, done.stderr, file=sys.stderr)
        assert (done.returncode, self.tracebacks) == (code, [])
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
