"""The steps of one image, as its owner takes them: with the commands `haop` and `docker`."""

import os
import secrets
import shlex
import tempfile
from pathlib import Path

import docker

from haop.system.files import built_image_tag, shipped
from haop.system.waiting import wait_until
from tests import support
from tests.journeys.machine import Machine
from tests.tiers import leftovers
from tests.upstream import images
from tests.upstream.report import Result

# The application is the image's own psql, so that no further image is needed.
_COMPOSE_FILE = """\
services:
  db:
    image: {image}
    restart: unless-stopped
    environment: {{POSTGRES_USER: shop, POSTGRES_PASSWORD: "{password}", TIMESCALEDB_TELEMETRY: "off"}}
    volumes: ["data:{mount}"]
    healthcheck: {{test: "pg_isready --username shop --host 127.0.0.1", interval: 1s, retries: 300}}
  app:
    image: {image}
    entrypoint: [sleep, infinity]
    init: true
    environment: {{PGHOST: db, PGUSER: shop, PGPASSWORD: "{password}", PGCONNECT_TIMEOUT: "5"}}
    healthcheck: {{test: "true", interval: 1s}} # in place of one that the image has for its server
    depends_on: {{db: {{condition: service_healthy}}}}
volumes:
  data:
"""
_ROWS_PER_STEP = 100
_COMMAND_SECONDS = 1200  # a pull, or the first build of the guard's image, may be slow
_RECOVERY_SECONDS = 180


class Trial:
    """Has a method for each of `report.STEPS`, which raises if the step fails."""

    def __init__(self, client: docker.APIClient, image: images.Image, registry: str) -> None:
        self.client, self.data, self.repository = client, image.data, image.repository_in(registry)
        self.result = Result(f"{self.repository}:{image.tag}")
        self.name = f"upstream-{secrets.token_hex(4)}"  # part of the name of each Docker resource of this trial
        # Named as `leftovers` expects it, so that `make matrix` removes what a killed trial has left.
        self.folder = Path(tempfile.gettempdir(), f"haop-test-{os.getpid()}-{self.name.replace('-', '_')}")
        self.machine = Machine(self.folder / self.name, command_seconds=_COMMAND_SECONDS)
        self.reference, self.config, self.is_new_image, self.rows = "", {}, False, 0

    def pull(self) -> None:
        self.machine.folder.mkdir(parents=True)
        self.result.digest = images.resolve(self.client, self.result.image)
        self.reference = f"{self.repository}@{self.result.digest}"
        self.is_new_image = not self._has_image(self.reference)
        self.machine.run(f"docker pull --quiet {self.reference}")
        pulled = self.client.inspect_image(self.reference)
        images.require_architecture(self.client, {pulled["Architecture"]})  # not every manifest names it
        self.config = pulled["Config"]
        self.result.is_stand_in = images.is_stand_in(self.config)

    def start(self) -> None:
        values = {"image": self.reference, "password": secrets.token_hex(12), "mount": images.data_mount(self.config)}
        (self.machine.folder / "compose.yaml").write_text(_COMPOSE_FILE.format(**values))
        self.machine.run("docker compose up --detach --wait")
        self._sql(self.data.create)
        self._add_rows()

    def protect(self) -> None:
        (backups := self.folder / "backups").mkdir()
        self.machine.run(f"haop protect db --yes --backup {shlex.quote(str(backups))}")
        self._check_application()

    def restore(self) -> None:
        """The newest rows are in no base backup, so the restore must replay WAL."""
        self.machine.run("haop restore-point before-mistake")
        self._sql("DROP TABLE items")
        self.machine.run("haop restore cluster --to-name before-mistake --yes")
        self._check_application()

    def adopt(self) -> None:
        self.machine.run(f"haop adopt db --yes --first-port {support.free_ports(5)}")
        self._check_application(server="db1")

    def failover(self) -> None:
        self.machine.run(f"docker kill {self.name}-ha-db1-1")
        self._await_server("db2")
        try:
            _wait(lambda: self.machine.attempt("haop status").returncode == 0, "db1 to rejoin")
        except Exception as error:
            error.add_note(self.machine.attempt("haop status").stdout)
            raise
        self._check_application(server="db2")

    def undo(self) -> None:
        self.machine.run("haop adopt --undo --yes")
        self._check_application()

    def logs(self) -> str:
        """Return the last lines of each container's log."""
        logs = {name: self.machine.attempt(f"docker logs --tail 20 {name}") for name in self._listed("container")}
        return "".join(f"--- {name}\n{done.stdout}{done.stderr}" for name, done in logs.items())

    def cleanup(self) -> None:
        """Remove all that the steps have made, wherever they stopped. An image that was here before stays."""
        attempt = self.machine.attempt
        if (self.machine.folder / "compose.yaml").exists():
            # Either may fail after an interrupted step. What they leave is removed by name below.
            attempt("docker compose down --volumes --timeout 0")
            attempt("haop down --volumes --yes")
            # The backups belong to the container's user.
            mount = shlex.quote(f"{self.folder}:/trial")
            attempt(f"docker run --rm --user 0 --volume {mount} --entrypoint rm {self.reference} -rf /trial/backups")
        leftovers.remove(self.folder)
        self.machine = Machine(self.folder.parent)
        for volume in self._listed("volume"):  # a helper container of haop has a random name
            for helper in self.client.containers(all=True, filters={"volume": volume}):
                self.machine.attempt(f"docker rm --force --volumes {helper['Id']}")
        for kind, options in (("container", "--force --volumes"), ("volume", ""), ("network", ""), ("image", "")):
            for name in self._listed(kind):
                self.machine.run(f"docker {kind} rm {options} {name}")
        if self.is_new_image:
            endpoint = built_image_tag("haop-endpoint", shipped("compose") / "endpoint/Dockerfile", base=self.reference)
            for image in filter(self._has_image, (endpoint, self.reference)):
                self.machine.run(f"docker image rm {image}")
        assert not self.folder.exists(), f"cannot remove {self.folder}"

    def _check_application(self, server: str = "") -> None:
        """The application reaches that node or the single container, reads all its rows, and writes more."""
        self._await_server(server)
        intact = self._sql(
            f"SELECT count(*), count(DISTINCT id) FILTER (WHERE value = {self.data.value.format(n='id')}) FROM items"
        )
        assert intact == f"{self.rows}|{self.rows}", f"of {self.rows} rows, these are there and intact: {intact}"
        find = self.data.find.format(value=self.data.value.format(n=self.rows))
        found = self._sql(f"SET enable_seqscan = off; SELECT id FROM items {find}")
        assert found == str(self.rows), f"the search for row {self.rows} found '{found}'"
        self._add_rows()

    def _add_rows(self) -> None:
        first, self.rows = self.rows + 1, self.rows + _ROWS_PER_STEP
        value = self.data.value.format(n="n")
        self._sql(f"INSERT INTO items SELECT n, {value} FROM generate_series({first}, {self.rows}) AS n")

    def _await_server(self, name: str) -> None:
        def is_reached() -> bool:
            done = self.machine.attempt(_psql("SHOW cluster_name"))
            return (done.returncode, done.stdout.strip()) == (0, name)

        _wait(is_reached, f"the application to reach {name or 'the single container'}")

    def _sql(self, statements: str) -> str:
        return self.machine.run(_psql(statements))

    def _has_image(self, name: str) -> bool:
        return self.machine.attempt(f"docker image inspect {name}").returncode == 0

    def _listed(self, kind: str) -> list[str]:
        """The names of this trial's Docker resources of one kind."""
        options = {"container": "--all --format {{.Names}}", "image": "--format {{.Repository}}:{{.Tag}}"}
        names = self.machine.run(f"docker {kind} ls {options.get(kind, '--format {{.Name}}')}").split()
        return [name for name in names if self.name in name]


def _psql(statements: str) -> str:
    return f"docker compose exec -T app psql -XAtq --command {shlex.quote(statements)}"


def _wait(condition, waiting_for: str) -> None:
    wait_until(condition, deadline=_RECOVERY_SECONDS, pause=1, waiting_for=waiting_for)
