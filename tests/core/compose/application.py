"""A Compose stack with a database, and a container that connects to it as an application does."""

import os
import subprocess
from contextlib import contextmanager, suppress

from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.stacks import loaded, try_docker
from tests.steps.adoption.old_container import require_image

STACK = """\
# The comment of a user.
name: {name}
services:
  db:
    {image}
    restart: always
    command: postgres -c work_mem=8MB -c fsync=off
    environment: {{POSTGRES_INITDB_ARGS: --no-sync, {variables}}}
    volumes: ["data:{mount}"]
    healthcheck: {{test: "pg_isready -U $$POSTGRES_USER -h localhost", interval: 3s, retries: 40}}
  app:
    image: postgres:{major}
    entrypoint: [sleep, infinity]
    init: true
    environment: {{PGHOST: db, {client}}}
    depends_on: {{db: {{condition: service_healthy}}}}
volumes:
  data:
"""


class Stack:
    """An application's folder."""

    def __init__(self, folder, major, variables, client, image=None):
        require_image(major)
        self.folder, self.name = folder, f"stack{major}-{os.getpid()}"
        self.project, self.file = folder / f"{self.name}-ha", folder / "compose.yaml"
        mount = "/var/lib/postgresql" if major >= 18 else "/var/lib/postgresql/data"
        image = image or f"image: postgres:{major}"
        values = {"major": major, "variables": variables, "client": client, "mount": mount, "image": image}
        self.file.write_text(STACK.format(name=self.name, **values))

    def edit(self, old, new):
        text = self.file.read_text()
        assert old in text
        self.file.write_text(text.replace(old, new))

    @property
    def cluster(self):
        return loaded(self.project)

    def await_sql(self, statement):
        """The result, once the database answers."""
        argv = ("exec", "-T", "app", "psql", "-XAtq", "-c", statement)

        def answer():
            done = self.attempt(*argv)
            return None if done.returncode else done

        return wait_until(answer, deadline=90, pause=0.3, waiting_for="the database").stdout.strip()

    def log(self):
        return self.compose("logs", "db")

    def attempt(self, *words):
        return subprocess.run(
            ("docker", "compose", *words), cwd=self.folder, capture_output=True, text=True, check=False
        )

    def compose(self, *words):
        done = self.attempt(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def sql(self, statement):
        """Run SQL as the application."""
        return self.compose("exec", "-T", "app", "psql", "-XAtq", "-c", statement)

    def adopt(self, haop, *options):
        """Adopt the service; with backups and files only if the options ask for them."""
        declined = (
            () if "--backup-files" in options else ("--no-backup-files" if "--backup" in options else "--no-backup",)
        )
        return haop("adopt", "db", "--yes", "--first-port", str(support.free_ports(2)), *declined, *options)

    @contextmanager
    def running(self):
        try:
            self.compose("up", "--detach", "--wait")
            self.sql("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
            yield self
        except BaseException:
            print(self.attempt("logs", "--tail", "30", "db").stdout)
            if (self.project / "haop.toml").exists():
                support.print_logs(self.cluster)
            raise
        finally:
            self.attempt("down", "--volumes", "--timeout", "1", "--rmi", "local")
            if (self.project / "haop.toml").exists():
                with suppress(HaopError):
                    support.destroy(loaded(self.project))
            try_docker("volume", "rm", f"{self.name}_data", f"{self.name}_haop-empty")
            try_docker("network", "rm", f"{self.name}_default")
