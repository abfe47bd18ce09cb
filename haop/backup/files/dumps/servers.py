"""Finds the database servers in a container by their processes, and runs their scripts there."""

import re
import shlex
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from haop.application.containers import environment
from haop.application.docker_record import Details
from haop.backup.files.manifest import MYSQL, POSTGRES, REDIS
from haop.backup.files.selection import DATABASE_IMAGE
from haop.clients.docker import engine, listing, streams
from haop.clients.docker.daemon import Docker
from haop.errors import DeadlineExceeded, HaopError
from haop.system.waiting import wait_until

OTHER = "other"
_KINDS = {
    **dict.fromkeys(("mysqld", "mariadbd"), MYSQL),
    **dict.fromkeys(("postgres", "postmaster"), POSTGRES),
    **dict.fromkeys(("redis-server", "valkey-server", "keydb-server"), REDIS),
    **dict.fromkeys(("mongod", "clickhouse-server", "influxd", "cockroach", "sqlservr", "arangod", "rethinkdb"), OTHER),
}
_END_OF_DUMP = {MYSQL: b"\n-- Dump completed", POSTGRES: b"\n-- PostgreSQL database cluster dump complete"}
_ON_JAVA = re.compile(r"(^|/)(cassandra|neo4j)([:@]|$)")  # Their process does not tell.
_INIT = {"docker-init", "tini", "dumb-init", "catatonit", "sh", "bash"}
_SILENT_SECONDS = 900


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """A database server in a container."""

    program: str
    kind: str
    container: str  # Its ID.
    variables: dict[str, str] = field(default_factory=dict, repr=False)  # The script gets these.

    def run(self, docker: Docker, command: str) -> str:
        """Run a command of the script, and return its output. Raises `HaopError`."""
        return b"".join(self.stream(docker, command)).decode(errors="replace")

    def stream(self, docker: Docker, command: str, source: Iterable[bytes] | None = None) -> Iterator[bytes]:
        """Run a command of the script with `source` as its input, and yield its output. Raises `HaopError`."""
        scripts = (Path(__file__).with_name("scripts") / f"{name}.sh" for name in ("common", self.kind))
        argv = ("sh", "-c", "".join(script.read_text(encoding="utf-8") for script in scripts), self.program, command)
        # A load prints nothing while it builds an index, which may take hours.
        seconds = None if source else _SILENT_SECONDS
        end = _END_OF_DUMP[self.kind] if command == "dump" else b""
        return streams.of_program(
            docker.client, self.container, argv, self.variables, source=source, last_words=end, seconds=seconds
        )

    def await_start(self, docker: Docker, seconds: float, *, steady_seconds: float = 0) -> None:
        """Wait until the server has taken logins for a while, or its container has ended. The next command says why."""
        refused_at = time.monotonic()

        def has_started() -> bool:
            nonlocal refused_at
            with suppress(HaopError):  # The next command reports a refusal that lasts.
                self.run(docker, "ready")
                return time.monotonic() - refused_at >= steady_seconds
            refused_at = time.monotonic()
            with engine.translate_errors(f"inspect the container of {self.program}"):
                return not docker.client.inspect_container(self.container)["State"]["Running"]

        with suppress(DeadlineExceeded):
            wait_until(has_started, deadline=seconds, pause=0.5, waiting_for=self.program)


def in_container(docker: Docker, container: Details) -> list[Server]:
    """Return the servers of a running container."""
    processes = listing.processes(docker.client, container["Id"])
    if (
        not (servers := recognise(processes, container))
        and not processes
        and DATABASE_IMAGE.search(container["Config"]["Image"])
    ):
        raise HaopError("Docker does not list its processes")
    return servers


def recognise(processes: Sequence[str], container: Details) -> list[Server]:
    """Return the servers among the command lines of a container's processes, of which the oldest comes first. Pure.

    A restore loads a dump into a new container of the same image. If that also runs the application, the application
    would write first. So haop does not dump a server that is built into one.
    """
    config = container["Config"]
    programs = [PurePosixPath(line.partition(" ")[0]).name for line in processes]
    started = PurePosixPath((config["Cmd"] or [""])[0]).name
    main = started if started in _KINDS else next((name for name in programs if name not in _INIT), "")
    servers = {}
    for program, line in (*zip(programs, processes, strict=True), (started, "")):
        if not (kind := _KINDS.get(program)) or kind in servers:
            continue
        if program != main and not DATABASE_IMAGE.search(config["Image"]):
            if kind == REDIS:  # It serves as a cache there.
                continue
            kind = OTHER
        variables = _redis_variables(line, container) if kind == REDIS else {}
        servers[kind] = Server(program=program, kind=kind, container=container["Id"], variables=variables)
    if named := _ON_JAVA.search(config["Image"]):
        servers[OTHER] = Server(program=named[2], kind=OTHER, container=container["Id"])
    return [*servers.values()]


def _redis_variables(title: str, container: Details) -> dict[str, str]:
    """Return the port, password and configuration file of Redis, which replaces its command line with a title."""
    words = [*(container["Config"]["Entrypoint"] or ()), *(container["Config"]["Cmd"] or ())]
    variables = environment(container)
    if "-c" in words[:-1]:
        with suppress(ValueError):
            script = shlex.split(words[words.index("-c") + 1], comments=True)
            words = [re.sub(r"\$\{?(\w+)\}?", lambda name: variables.get(name[1], ""), word) for word in script]
    words = [part for word in words for part in (word.split(" ", 1) if word.startswith("--") else [word])]
    port = re.search(r":(\d+)\b", title)
    return {
        "HAOP_PORT": port[1] if port else "6379",
        "HAOP_PASSWORD": words[words.index("--requirepass") + 1] if "--requirepass" in words[:-1] else "",
        "HAOP_CONFIGURATION": next((word for word in words if word.endswith(".conf")), "/dev/null"),
    }
