"""A cluster on the lab's machines, an operator's actions on it, and clients that write to every machine."""

import itertools
import json
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg

from haop.core.cluster import Cluster
from haop.core.engines.patroni.services import ETCD_IMAGE
from haop.core.project import load_folder
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_hosts
from tests.core.hosts.lab import Host, hosts
from tests.core.hosts.support import image, set_fast_failover
from tests.polling import poll


@contextmanager
def machines(count: int) -> Iterator[list[Host]]:
    require_hosts()
    with support.folder() as folder:
        images = [image(folder / "alone"), ETCD_IMAGE, f"postgres:{support.PATRONI_POSTGRES}"]
    with hosts(count, images) as made:
        yield made


class Site:
    """A cluster that starts with one node on each of three hosts; the other machines are spare."""

    def __init__(
        self, folder: Path, machines: list[Host], durability: str | None = None, *, fast_failover: bool = False
    ) -> None:
        """`durability` is a value of `haop init --durability`; None is haop's default."""
        self.machines = machines
        self.hosts = {machine.name: machine for machine in machines[:3]}
        self.nodes = {f"db{name[1:]}": name for name in self.hosts}
        options = [machine.option for machine in self.hosts.values()]
        made = support.make_project(folder / "shop", runtime="hosts", hosts=options, durability=durability, nodes=3)
        self.root, self.name = made.project.root, made.project.spec.name
        self._numbers = itertools.count(max(int(machine.address.rpartition(".")[2]) for machine in machines) + 1)
        if fast_failover:
            set_fast_failover(self.root)
        self.ok("up")
        self.sql("CREATE TABLE numbers (n int PRIMARY KEY); GRANT ALL ON numbers TO PUBLIC")
        self.sql("CREATE TABLE ballast AS SELECT n, md5(n::text) FROM generate_series(1, 50000) AS n")

    @property
    def cluster(self) -> Cluster:
        """The cluster, freshly loaded from haop.toml."""
        return Cluster.of(load_folder(self.root))

    @property
    def primary(self) -> str:
        return support.primary_of(self.cluster)

    def machine(self, node: str) -> Host:
        return self.hosts[self.nodes[node]]

    def spare(self) -> Host:
        """An empty machine that haop.toml does not name, at a new address."""
        machine = next(each for each in self.machines if each not in self.hosts.values())
        machine.power_off()
        machine.lose_data()
        machine.renumber(self.number())
        machine.start()
        return machine

    def number(self) -> int:
        return next(self._numbers)

    def edit(self) -> None:
        """Write `hosts` and `nodes` into haop.toml."""
        config = self.root / "haop.toml"
        text = re.sub(r"(?m)^\[\[(hosts|nodes)\]\].*\n(?:\w+ = .*\n)+", "", config.read_text())
        text = re.sub(r"(?m)^hosts = .*", f"hosts = {json.dumps([*self.hosts][:3])}", text)
        for name, machine in self.hosts.items():
            text += f'[[hosts]]\nname = "{name}"\ndocker = "ssh://root@{machine.address}"\n'
            text += f'address = "{machine.address}"\n'
        for name, host in self.nodes.items():
            text += f'[[nodes]]\nname = "{name}"\nport = 5432\nhost = "{host}"\n'
        config.write_text(text)

    @contextmanager
    def deaf(self, node: str, to: Sequence[str], match: str = "") -> Iterator[None]:
        """During the block the node's host drops what the hosts of these nodes send; `match` is of nftables."""
        sources = ", ".join(self.machine(each).address for each in to)
        chain = f"chain in {{ type filter hook input priority -20; ip saddr {{ {sources} }} {match} drop; }}"
        self.machine(node).run("nft", f"table ip test {{ {chain}; }}")
        try:
            yield
        finally:
            self.machine(node).run("nft", "delete table ip test")

    def delete(self, host: str, service: str) -> None:
        """Delete the container and the volume of a service."""
        docker = ("docker", "-H", self.hosts[host].engine)
        run((*docker, "rm", "--force", f"{self.name}-{service}-1"))
        run((*docker, "volume", "rm", f"{self.name}_{service}"))

    def containers(self, machine: Host) -> set[str]:
        """The services that run on a machine."""
        listed = run(("docker", "-H", machine.engine, "ps", "--format", '{{.Label "com.docker.compose.service"}}'))
        return set(listed.stdout.split())

    def haop(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        begun = time.monotonic()
        argv = (sys.executable, "-m", "haop", "-C", str(self.root), *arguments)
        done = subprocess.run(argv, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
        shown = "" if "--json" in arguments else done.stderr + done.stdout
        print(f"$ haop {' '.join(arguments)}: {done.returncode}, {time.monotonic() - begun:.0f} s\n{shown}", flush=True)
        assert "Traceback" not in done.stderr
        return done

    def ok(self, *arguments: str) -> str:
        done = self.haop(*arguments)
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stderr + done.stdout

    def refused(self, *arguments: str) -> str:
        done = self.haop(*arguments)
        assert done.returncode == 2, done.stderr + done.stdout
        return " ".join(done.stderr.split())

    def findings(self) -> dict[str, dict[str, str]]:
        """The findings that change the exit code of `haop status`, by code."""
        found = json.loads(self.haop("status", "--json").stdout)["findings"]
        return {finding["code"]: finding for finding in found if finding["severity"] != "info"}

    def await_health(self, seconds: float = 90) -> None:
        poll(lambda: not self.findings(), deadline=seconds, waiting_for="a healthy cluster")

    def sql(self, statement: str, node: str | None = None) -> list[tuple[object, ...]]:
        return support.sql(self.cluster, node or self.primary, statement, database="shop")


@dataclass
class Session:
    """A connection whose writes were acknowledged."""

    machine: str
    first_acknowledged: float
    last_begun: float


class Clients:
    """One client for each machine; it inserts numbers whenever that machine's server accepts writes."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._numbers = itertools.count(site.sql("SELECT coalesce(max(n), 0) + 1 FROM numbers")[0][0])
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._write, args=(each,), daemon=True) for each in site.machines]
        self._sessions: list[Session] = []
        self._acknowledged: dict[int, float] = {}

    def __enter__(self) -> Clients:
        for thread in self._threads:
            thread.start()
        self.await_more()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(15)

    def await_more(self) -> None:
        wanted = len(self._acknowledged) + 5
        wait_until(lambda: len(self._acknowledged) >= wanted, deadline=90, waiting_for="acknowledged writes")

    def lost(self) -> set[int]:
        """The acknowledged writes that the primary does not have."""
        self.await_more()
        acknowledged = set(self._acknowledged.copy())
        return acknowledged - {n for (n,) in self._site.sql("SELECT n FROM numbers")}

    def two_primaries(self) -> list[tuple[Session, Session]]:
        """Split brain: pairs of sessions on two machines that committed writes at the same time."""
        return [
            (one, other)
            for one, other in itertools.combinations(self._sessions.copy(), 2)
            if one.machine != other.machine
            if max(one.first_acknowledged, other.first_acknowledged) < min(one.last_begun, other.last_begun)
        ]

    @property
    def longest_gap(self) -> float:
        return max(b - a for a, b in itertools.pairwise(sorted(self._acknowledged.copy().values())))

    def _write(self, machine: Host) -> None:
        while not self._stop.wait(0.3):
            password = re.search(r"(?m)^DATABASE_PASSWORD=(.*)$", (self._site.root / ".env").read_text())
            with (
                suppress(psycopg.Error),
                psycopg.connect(
                    host=machine.address,
                    user="shop",
                    dbname="shop",
                    password=password and password[1],
                    sslmode="require",
                    connect_timeout=2,
                    tcp_user_timeout=4000,
                    keepalives_idle=1,
                    keepalives_interval=1,
                    autocommit=True,
                    application_name="haop test",
                ) as link,
            ):
                self._use(link, machine)

    def _use(self, link: psycopg.Connection, machine: Host) -> None:
        session = None
        while link.execute("SELECT pg_is_in_recovery()").fetchone() == (True,):
            if self._stop.wait(0.2):
                return
        while not self._stop.wait(0.05):
            number, begun = next(self._numbers), time.monotonic()
            link.execute("INSERT INTO numbers VALUES (%s)", [number])
            self._acknowledged[number] = time.monotonic()
            if not session:
                self._sessions.append(session := Session(machine.name, time.monotonic(), begun))
            session.last_begun = begun
