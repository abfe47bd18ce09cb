"""A user's plain Compose stack with data, and the commands with which its owner works."""

import json
import secrets
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from haop.core.project.identity import state_directory_of
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose

HAOP = (sys.executable, "-m", "haop")
DATA = "/var/lib/postgresql/data"
_ARCHIVED = """SELECT count(*) FROM pg_stat_replication
    WHERE application_name = 'haop_archive' AND write_lsn >= pg_current_wal_flush_lsn()"""


class Stack:
    """The service db, whose superuser is shop; the role postgres does not exist."""

    def __init__(self, base, service):
        self.name = f"shop{secrets.token_hex(3)}"
        self.folder, self.repository = base / self.name, base / "backups"
        self.project, self.container = self.folder / f"{self.name}-ha", f"{self.name}-db-1"
        self.backup, self.guard = (f"{self.name}-ha-{each}-1" for each in ("backup", "guard"))
        self.folder.mkdir()
        self.service = {
            "image": "postgres:17",
            "restart": "always",
            "environment": {"POSTGRES_USER": "shop", "POSTGRES_PASSWORD": "the-secret-of-shop"},
            "volumes": [f"data:{DATA}"],
        }
        self.edit(**service)

    def edit(self, **keys):
        self.service |= keys
        (self.folder / "compose.yaml").write_text(
            json.dumps({"services": {"db": self.service}, "volumes": {"data": {}}})
        )

    def run(self, *argv, code=0):
        """Return the output of a program, which must end with that code; None: with any."""
        done = subprocess.run(
            argv, cwd=self.folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        assert code in {None, done.returncode}, f"{argv}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
        return done

    def haop(self, *arguments, code=0):
        done = self.run(*HAOP, *arguments, code=code)
        return json.loads(done.stdout) if "--json" in arguments else done.stdout + done.stderr

    def docker(self, *arguments, code=0):
        return self.run("docker", *arguments, code=code).stdout.strip()

    def sql(self, *statements, database="shop"):
        psql = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "shop", "-d", database)
        return self.docker(
            "exec", "-e", "PGPASSWORD=the-secret-of-shop", self.container, *psql, *(f"-c{each}" for each in statements)
        )

    def up(self, *options):
        self.docker("compose", "up", "--detach", *options)
        self.await_server()

    def await_server(self):
        ready = ("docker", "exec", self.container, "pg_isready", "-h", "127.0.0.1", "-U", "shop")
        wait_until(
            lambda: not self.run(*ready, code=None).returncode, deadline=120, pause=0.3, waiting_for="the server"
        )

    def protect(self, *options, code=0):
        """Protect the service; with the files only if the options ask for them."""
        declined = () if "--backup-files" in options or self.project.exists() else ("--no-backup-files",)
        if "--backup-files" in options:  # That image would take longer than most tests.
            options += ("--exclude", "image of db")
        return self.haop("protect", "db", "--backup", str(self.repository), "--yes", *declined, *options, code=code)

    def write(self):
        """Add an order, and return the number of orders."""
        self.sql("INSERT INTO orders DEFAULT VALUES")
        return self.orders()

    def orders(self):
        return int(self.sql("SELECT count(*) FROM orders"))

    def await_archive(self):
        """Wait until all WAL is archived, with no command of haop."""
        wait_until(lambda: self.sql(_ARCHIVED) == "1", deadline=90, pause=0.5, waiting_for="the archive")

    def problems(self, code):
        """Return the codes of the warnings and errors of `haop status`."""
        return [
            each["code"] for each in self.haop("status", "--json", code=code)["findings"] if each["severity"] != "info"
        ]

    def volume(self, name=None):
        return Path(self.docker("volume", "inspect", "--format", "{{.Mountpoint}}", name or f"{self.name}_data"))

    def remove(self, prefix=""):
        """Remove the Docker resources whose names begin with the stack's and this prefix, without asking haop."""
        wanted = ("--quiet", "--filter", f"name=^{self.name}{prefix}")

        def containers_are_gone():  # `docker rm` fails for a job's container that is removing itself
            if found := self.docker("ps", "--all", *wanted).split():
                self.docker("rm", "--force", "--volumes", *found, code=None)
            return not found

        wait_until(containers_are_gone, deadline=60, waiting_for="the removal of the containers")
        for kind in ("volume", "network"):
            if found := self.docker(kind, "ls", *wanted).split():
                self.docker(kind, "rm", *found)
        for image in self.docker(
            "images", "--format", "{{.Repository}}:{{.Tag}}", f"haop-protected-{self.name}*"
        ).split():
            self.docker("rmi", image)
        for env in self.folder.glob("*/.env"):
            shutil.rmtree(state_directory_of(env.parent), ignore_errors=True)


@contextmanager
def plain(**service):
    """Yield a running stack with a thousand orders; the arguments are further keys of its service."""
    require_compose()
    with support.folder() as base:
        stack = Stack(base, service)
        try:
            stack.up()
            stack.sql(
                "CREATE TABLE orders (id serial PRIMARY KEY, note text)",
                "INSERT INTO orders (note) SELECT generate_series(1, 1000)",
            )
            yield stack
        finally:
            stack.remove()


@contextmanager
def protected(**service):
    with plain(**service) as stack:
        stack.protect()
        yield stack
