"""Runs every command that prints JSON, on one real cluster, and lists the keys that it printed."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.stacks import docker, try_docker
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import docker_bridge_address
from tests.releases.versions import CURRENT, FIRST, Version, append, baseline_exit_code, project_of, start

# Scripts select by these values, so they count as public names.
_NAMING = {".schema", ".drills[].name", ".faults[].fault", ".checks[].check"}
_DISCARDED = {
    "node": "db1",
    "timeline": 1,
    "from_lsn": "0/3000000",
    "to_lsn": "0/3000100",
    "kept_at": "20260131T120000Z",
}


def keys(value, path: str = "") -> Iterator[str]:
    """Every path into a document, as jq writes it. NODE stands for the name of a node.

    >>> [*keys({"schema": "haop.x/1", "lag": [{"db2": 0}]})]
    ['.schema', '.schema = haop.x/1', '.lag', '.lag[].NODE']
    """
    if isinstance(value, dict):
        for key, inner in value.items():
            below = f"{path}.{'NODE' if re.fullmatch('db[0-9]', key) else key}"
            yield below
            yield from keys(inner, below)
    elif isinstance(value, list):
        for inner in value:
            yield from keys(inner, f"{path}[]")
    elif path in _NAMING:
        yield f"{path} = {value}"


class Tour:
    """Runs the commands of one version, and collects the JSON keys that they print."""

    def __init__(self, version: Version, project: Path) -> None:
        self.version, self.project, self.found = version, project, set()

    def run(self, command: str, *arguments: str, code: int | None = 0) -> support.CommandResult:
        return self.version.run(self.project, *command.split(), *arguments, code=code)

    def visit(self, command: str, *arguments: str, code: int | None = 0):
        """Run the command with --json, record the keys of its documents, and return the last document."""
        out = self.run(command, *arguments, "--json", code=code).out
        documents = [json.loads(text) for text in (out.splitlines() if command in {"logs", "events"} else [out])]
        self.found |= {f"{command}: {key}" for document in documents for key in keys(document)}
        return documents[-1]

    def read_only_commands(self) -> None:
        """The commands that change nothing, on a healthy cluster."""
        self.run("psql", "-c", "CREATE TABLE fruit AS SELECT 'pear' AS name")
        if self.version.name != FIRST:
            self.run("restore-point", "pear")
            self.visit("backup list")
        if self.version is CURRENT:
            self.run("psql", "-c", "UPDATE fruit SET name = name")
            self.visit("backup changes", "--table", "fruit")
        for command in ("render --check", "dsn", "drill list", "drill heal", "logs"):
            self.visit(command)
        self.visit("status", code=baseline_exit_code(self.project))
        self.visit("check", "--contents")
        (self.project / ".env").chmod(0o644)
        self.visit("doctor", "--fix", "--yes", code=None)  # its findings also depend on this machine
        if load(self.project).spec.runtime == "hosts":
            return  # no guard runs there, and the kit's documents are those of the other runtimes
        self.visit("guard status")
        for route, document in self.version.script("health.py", cwd=self.project).items():
            self.found |= {f"haop.django.urls {route}: {key}" for key in keys(document)}

    def move(self) -> None:
        """Change the primary, by a switchover and in a drill."""
        self.visit("switchover --dry-run")
        self.visit("switchover", "--yes")
        self.visit("drill failover", "--yes")
        self.visit("drill show", "last")
        self.visit("drill history")
        self.visit("events")

    def repair(self) -> None:
        """A manual failover, rejoin and rebuild."""
        self.run("guard stop")
        old = self.visit("status", code=3)["primary"]
        Cluster.of(load(self.project)).runtime.kill(old)
        self.visit("status", code=4)
        self.visit("failover --dry-run")
        self.visit("failover", "--yes")
        self.visit("rejoin", old, "--yes")
        self.visit("rebuild --dry-run", old)
        self.visit("rebuild", old, "--yes")
        self.run("up", code=baseline_exit_code(self.project))
        self.visit("restart", old, "--yes", code=baseline_exit_code(self.project))

    def drill(self) -> None:
        """Collect the documents of repeated drills, other drills and `salvage list`."""
        self.visit("drill failover --repeat 2", "--yes")
        if self.version.name != FIRST:
            self.visit("drill show --rows", "last")
            self.visit("drill run", "null", "restore", "--yes")
            kept = self.project / ".haop/salvage/db1-rewound"
            kept.mkdir(parents=True)
            (kept / "meta.json").write_text(json.dumps(_DISCARDED))
            self.visit("salvage list")
            with Receiver().running() as application:
                url = application.url.replace("json:", "http:").rstrip("/")
                append(self.project / "haop.toml", f'[web]\nurl = "{url}"\nread_page = "/"')
                self.visit("drill failover", "--yes", code=None)  # the verdict on this stub page does not matter

    def adopt(self) -> None:
        name, port = f"{self.project.name}-old", support.free_ports(2)
        try:
            docker(
                "run",
                "--detach",
                "--name",
                name,
                "--env",
                "POSTGRES_PASSWORD=old",
                "--env",
                "POSTGRES_DB=shop",
                "--publish",
                f"127.0.0.1:{port}:5432",
                "postgres:15",
            )
            ready = ("exec", name, "pg_isready", "--host=127.0.0.1")
            wait_until(
                lambda: not try_docker(*ready).returncode, deadline=120, pause=0.3, waiting_for=f"{name} to start"
            )
            self.visit("adopt --dry-run", name, str(self.project.with_name(f"{name}-ha")))
        finally:
            docker("rm", "--force", "--volumes", name)

    def alert(self) -> None:
        with Receiver(docker_bridge_address()).running() as receiver:
            append(self.project / "haop.toml", f"[monitoring]\nport = {support.free_ports(4)}")
            append(self.project / ".env", f"NOTIFY_URLS={receiver.url}")
            self.run("up", "--yes", code=baseline_exit_code(self.project))
            self.visit("drill alert", "--heartbeat")


def json_keys(version: Version, runtime: str, *, changes_primary: bool = True) -> set[str]:
    """The JSON keys on that runtime. The local runtime covers most documents; the others add their own."""
    with project_of(version, runtime) as project:
        tour = Tour(version, project)
        if version.name != FIRST:  # a harmless finding, so that no list of findings is empty
            append(project / "haop.toml", '[drills]\nevery = "1ms"')
        start(version, project)
        tour.read_only_commands()
        tour.visit("up", code=baseline_exit_code(project))
        if changes_primary:
            tour.move()
        if runtime == "local":
            tour.repair()
            tour.drill()
        if runtime == "compose":
            tour.adopt()
            if version.name != FIRST:
                tour.alert()
        return tour.found
