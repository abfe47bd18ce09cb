"""A host of the lab with an operator's account, and the application's stack on it."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache
from itertools import count
from typing import Any

import psutil

from benchmarks import gaps
from benchmarks.survival import name_server
from haop.core.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.current_engine import REGISTRY
from tests.core.hosts import lab
from tests.core.hosts.support import image
from tests.journeys.account import BOOT, Account
from tests.journeys.images import IMAGE, images, offsite_images

BACKUPS = "/srv/backups"
COMMAND_SECONDS = 600
_APP = "shop-app-1"
_CONNINFO = "host=db user=shop password=secret connect_timeout=2"
_FIRST_ROWS = count(0, 1_000_000)
_WITH_NAME_SERVER = (
    "sh",
    "-ec",
    f"""ip address add {name_server.ADDRESS}/32 dev lo
    echo nameserver {name_server.ADDRESS} >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf
    "$0" -I "$1" & shift; exec "$@" """,
    sys.executable,
    name_server.__file__,
)
_FILE = f"""\
services:
  db:
    image: {IMAGE}
    restart: always
    environment: {{POSTGRES_USER: shop, POSTGRES_PASSWORD: secret}}
    volumes: ["data:/var/lib/postgresql"]
  app:
    image: {IMAGE}
    restart: always
    init: true
    entrypoint: [sleep, infinity]
    environment: {{PGHOST: db, PGUSER: shop, PGPASSWORD: secret}}
volumes: {{data: {{}}}}
"""


class Machine(Account):
    def __init__(self, host: lab.Host) -> None:
        super().__init__(host, "ops", 1000, "shop")
        self.create()
        self.install()
        self.run(self.python, "-m", "compileall", "-q", str(self.home / "haop/haop"))  # as an installer does
        self.file(BACKUPS).mkdir()
        self.own(BACKUPS)

    @property
    def login(self) -> tuple[str, ...]:
        return (*super().login, "timeout", str(COMMAND_SECONDS))

    def start_database(self) -> None:
        """Start the plain container, without data."""
        self.file("compose.yaml").write_text(_FILE)
        self.own(".")
        self.run("docker", "compose", "up", "--detach", "db")
        self.await_server("shop-db-1")

    def await_server(self, container: str) -> None:
        self.run("docker", "exec", container, "sh", "-c", "until pg_isready --host=127.0.0.1; do sleep 0.1; done")

    def start_application(self) -> None:
        self.run("docker", "compose", "up", "--detach")

    def in_application(self, *argv: str) -> str:
        return self.run("docker", "exec", _APP, *argv)

    def sql(self, statement: str, server: str = "db") -> str:
        return self.in_application("psql", f"--host={server}", "-XAtc", statement)

    def fill(self, server: str, scale: int) -> None:
        self.in_application("pgbench", f"--host={server}", "--initialize", "--quiet", f"--scale={scale}")

    def application(self) -> dict[str, Any] | None:
        """Docker's details of the application's container, if it runs."""
        done = subprocess.run(("docker", "-H", self.host.engine, "inspect", _APP), capture_output=True, check=False)
        return next((each for each in json.loads(done.stdout or "[]") if each["State"]["Running"]), None)

    def as_application(self) -> tuple[str, ...]:
        """The prefix that gives a program of this machine the network and the names of the application's container."""
        details = self.application()
        assert details, f"the application does not run on {self.host.name}"
        network = f"--net=/proc/{self.host.init_pid}/root/proc/{details['State']['Pid']}/ns/net"
        script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        return ("nsenter", network, "unshare", "--mount", "sh", "-c", script, details["ResolvConfPath"])

    def writing(self) -> AbstractContextManager[gaps.Ledger]:
        """The client of every cell. The block begins after its first acknowledged write."""
        return gaps.running([(gaps.WRITER, "write", _CONNINFO, next(_FIRST_ROWS))], self.as_application())

    def processes(self) -> list[psutil.Process]:
        return psutil.Process(self.host.init_pid).children(recursive=True) if self.host.is_on else []

    def postmasters(self) -> set[psutil.Process]:
        """Those with a session of the application; the title of its process has the role and the database."""
        found = set()
        for process in self.processes():
            with suppress(psutil.NoSuchProcess):
                if process.name() == "postgres" and ": shop shop " in " ".join(process.cmdline()):
                    found.add(process.parent())
        return found

    def lose(self) -> None:
        """As in a power cut, no other host gets a reset, and nothing is committed after the network has gone."""
        send(signal.SIGSTOP, self.processes())
        self.host.run("ip", "link", "set", "eth0", "down")
        self.host.power_off()

    def await_health(self) -> None:
        """An asynchronous failover may report lost commits. The client counts those itself."""
        problems: list[dict[str, Any]] = []

        def is_healthy() -> bool:
            status = self.status()
            problems[:] = [each for each in status.get("findings", [status]) if each.get("severity") != "info"]
            if any(each.get("code") == "commits-lost" for each in problems):
                self.try_haop("acknowledge")
            return not problems

        try:
            wait_until(is_healthy, deadline=180, pause=1, waiting_for=f"a healthy cluster on {self.host.name}")
        finally:
            if problems:
                print(problems, flush=True)


def send(number: signal.Signals, processes: Iterable[psutil.Process]) -> None:
    for pid in [each.pid for each in processes if each.is_running()]:  # checked first, so that all get it at once
        with suppress(ProcessLookupError):
            os.kill(pid, number)


@contextmanager
def three_machines() -> Iterator[list[Machine]]:
    """They have haop and all images, and run no container."""
    dockerd = (*_WITH_NAME_SERVER, *BOOT, f"--registry-mirror=http://{REGISTRY}")  # see spare.py
    with lab.hosts(3, _images(), dockerd) as hosts:
        yield [Machine(host) for host in hosts]


@cache
def _images() -> list[str]:
    with support.folder() as folder:
        patroni = image(folder / "alone", int(IMAGE.partition(":")[2]))
    return [*images(), patroni, ETCD_IMAGE, PROXY_IMAGE, *offsite_images()]
