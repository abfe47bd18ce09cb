"""An application's Compose stack, as it is, protected or adopted, and what it takes of the machine."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import psycopg

from benchmarks.timing import HAOP
from haop.model.config.container import IMAGE_PREFIX
from haop.system.waiting import wait_until
from tests import support

MAJOR = 17
_DATA = "/var/lib/postgresql/data"
_FILE = """\
services:
  db:
    image: postgres:{major}
    restart: always{network}
    environment: {{POSTGRES_USER: shop, POSTGRES_PASSWORD: secret}}
    ports: ["127.0.0.1:{port}:5432"]
    volumes: ["data:{data}"]
    healthcheck: {{test: [CMD, pg_isready, -h, 127.0.0.1], interval: 10s, retries: 30}}
  app:
    image: postgres:{major}
    init: true{network}
    entrypoint: [sleep, infinity]
    environment: {{PGHOST: db, PGUSER: shop, PGPASSWORD: secret}}
volumes: {{data: {{}}}}
"""


class Stack:
    """A database, and a container that stands for the application.

    With `shares_network` both are in Docker's default bridge: Docker has addresses for only about 30 networks.
    """

    def __init__(self, folder: Path, *, shares_network: bool = False) -> None:
        self.folder, self.name = folder, folder.name
        self.cluster = f"{self.name}-ha"
        port = support.free_ports(1)
        self.conninfo = f"host=127.0.0.1 port={port} user=shop password=secret connect_timeout=5"
        folder.mkdir(mode=0o755)
        network = "\n    network_mode: bridge" if shares_network else ""
        (folder / "compose.yaml").write_text(_FILE.format(major=MAJOR, port=port, data=_DATA, network=network))

    def run(self, *argv: str) -> str:
        done = subprocess.run(argv, cwd=self.folder, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SystemExit(f"{' '.join(argv)} failed: {(done.stderr or done.stdout)[-500:]}")
        return done.stdout

    def adopt(self) -> None:
        self.run(HAOP, "adopt", "db", "--yes", "--no-backup", "--first-port", str(support.free_ports(2)))
        self._require_guard()

    def protect(self, alerts: str = "", *, config: str = "", env: str = "") -> None:
        """Add backups, alerts (by default to a closed port of this machine), and further lines of the two files."""
        self.run(HAOP, "protect", "db", "--yes", "--no-backup-files", f"--backup={self.folder.parent / 'backups'}")
        alerts = alerts or f"json://127.0.0.1:{support.free_ports(1)}/"
        lines = {"haop.toml": f"[notify]\n{config}", ".env": f"NOTIFY_URLS={alerts}\n{env}"}
        for name, line in lines.items():
            with (self.folder / self.cluster / name).open("a") as file:
                file.write(f"\n{line}\n")
        self.run(HAOP, "up", "--yes")
        self._require_guard()

    def _require_guard(self) -> None:
        if not self.groups(f"{self.cluster}-guard-"):
            raise SystemExit("the guard is no service on this machine, so its cost would be missing")

    def in_application(self, *argv: str) -> str:
        return self.run("docker", "exec", f"{self.name}-app-1", *argv)

    def answers(self) -> bool:
        with suppress(psycopg.Error), psycopg.connect(self.conninfo):
            return True
        return False

    def address(self) -> str:
        """The address of `db` in the application's network."""
        [details] = json.loads(self.run("docker", "inspect", f"{self.name}-db-1"))
        return str(details["NetworkSettings"]["Networks"][f"{self.name}_default"]["IPAddress"])

    def groups(self, prefix: str = "") -> list[Path]:
        """Return the cgroups of the running containers whose names have this prefix, except the application's."""
        return [cgroup(each) for each in self._containers() if each["Name"].startswith(f"/{prefix}")]

    def remove(self) -> None:
        commands = [("docker", "compose", "down", "--timeout", "1")]
        if (self.folder / self.cluster).exists():
            commands.append((HAOP, "-C", self.cluster, "switchover", "db1", "--yes"))  # else haop deletes nothing
            commands.append((HAOP, "-C", self.cluster, "down", "--volumes", "--yes"))
        commands.append(("docker", "compose", "--file", "compose.yaml", "down", "--volumes"))
        commands.append(("docker", "volume", "rm", "--force", f"{self.name}_haop-empty"))
        commands.append(("docker", "rmi", f"{IMAGE_PREFIX}{self.cluster}:{MAJOR}"))
        for argv in commands:
            subprocess.run(argv, cwd=self.folder, capture_output=True, check=False)

    def _containers(self) -> list[dict[str, Any]]:
        listed = self.run("docker", "ps", "--quiet", "--filter", f"name=^{self.name}-").split()
        found = json.loads(self.run("docker", "inspect", *listed))
        return [each for each in found if each["Name"] != f"/{self.name}-app-1"]


@contextmanager
def running(folder: Path, *, shares_network: bool = False) -> Iterator[Stack]:
    stack = Stack(folder, shares_network=shares_network)
    try:
        stack.run("docker", "compose", "up", "--detach")
        wait_until(stack.answers, deadline=600, pause=0.5, waiting_for=f"{stack.name} to answer")
        yield stack
    finally:
        stack.remove()


def cgroup(container: dict[str, Any]) -> Path:
    """The cgroup that counts a container's processor time; version 1 or 2."""
    lines = Path(f"/proc/{container['State']['Pid']}/cgroup").read_text().splitlines()
    paths = dict(line.split(":", 2)[1:] for line in lines)
    controller = next((name for name in paths if "cpuacct" in name), "")
    return Path(f"/sys/fs/cgroup/{controller}{paths[controller]}")


def cpu_seconds(group: Path) -> float:
    if (group / "cpuacct.usage").exists():
        return int((group / "cpuacct.usage").read_text()) / 1e9
    return int((group / "cpu.stat").read_text().split()[1]) / 1e6


def memory_bytes(group: Path) -> int:
    """The proportional set size of its processes: what several of them share counts once."""
    total = 0
    for process in (group / "cgroup.procs").read_text().split():
        with suppress(psutil.Error):
            total += psutil.Process(int(process)).memory_full_info().pss
    return total
