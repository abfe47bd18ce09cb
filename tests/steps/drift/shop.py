"""An adopted shop whose owner edits its service."""

import json
import shlex
import subprocess
import sys

from haop.system.waiting import wait_until
from tests import terminal
from tests.core.compose.stacks import docker

NOTES = {"service-edited", "image-changed", "settings-altered", "service-off-network"}


class Shop:
    def __init__(self, stack, receiver):
        self.stack, self.receiver = stack, receiver

    def haop(self, arguments, **options):
        return terminal.run(f"{sys.executable} -m haop {arguments}", self.stack.folder, **options)

    def attempt(self, arguments):
        argv = (sys.executable, "-m", "haop", *shlex.split(arguments))
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        return subprocess.run(argv, cwd=self.stack.folder, check=False, **options)

    def script(self, arguments, code=0):
        """Run haop without a terminal."""
        done = self.attempt(arguments)
        assert done.returncode == code, done.stderr + done.stdout
        return " ".join(f"{done.stderr} {done.stdout}".split())

    def notes(self):
        done = self.attempt("status --json")
        assert done.returncode == 0, done.stderr + done.stdout
        found = json.loads(done.stdout)["findings"]
        return {each["code"]: f"{each['message']}; {each['hint']}" for each in found if each["code"] in NOTES}

    def add(self, *lines):
        self.stack.edit("    restart: always\n", "".join(f"    {line}\n" for line in ("restart: always", *lines)))

    def deploy(self):
        self.stack.compose("up", "--detach", "--wait")
        self.stack.await_sql("SELECT 1")

    def of_nodes(self, template):
        names = (f"{self.stack.name}-ha-{node}-1" for node in ("db1", "db2"))
        return {*docker("inspect", "--format", template, *names).splitlines()}

    def await_message(self, words):
        def titles():
            return [title for title in self.receiver.titles() if words in title]

        return wait_until(titles, deadline=120, pause=0.5, waiting_for=f"a message with {words}")

    @property
    def toml(self):
        return self.stack.project / "haop.toml"
