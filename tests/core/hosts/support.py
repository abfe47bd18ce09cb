"""Helpers for Patroni clusters, and a client that keeps writing during `haop move`."""

import ipaddress
import json
import re
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Self

import psycopg
from psycopg.conninfo import make_conninfo

from haop.backup.files import setup as file_backup
from haop.backup.files.jobs import cache_volume
from haop.core.cluster import Cluster
from haop.core.operations.init import InitOptions
from haop.core.project import load
from haop.steps.move import successor
from haop.system.files import built_image_tag, shipped
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.compose.stacks import docker, try_docker
from tests.failure_points import when_unlocked


def this_host() -> str:
    """The value of --host for this machine."""
    subnet = run(("docker", "network", "inspect", "bridge", "--format", "{{(index .IPAM.Config 0).Subnet}}")).stdout
    # The bridge's gateway; a new Docker daemon does not report it yet.
    return f"h1=unix:///var/run/docker.sock,{next(ipaddress.ip_network(subnet.strip()).hosts())}"


def dry_run(haop: Haop, old: Cluster, *words: str) -> list[str]:
    """The first words of the steps of a move, whose dry run has changed no file beside the old cluster."""

    def files() -> dict[Path, bytes]:
        locks = {"lock", "acting"}  # they name their holder, which may have been killed
        busy = {*locks, "file-backup-status.json"}  # the guard writes that one
        found = (path for path in old.project.root.parent.rglob("*") if path.is_file() and path.name not in busy)
        data = {path.parent for path in old.project.root.parent.rglob("postmaster.pid")}  # of a running server
        return {path: path.read_bytes() for path in found if not path.is_symlink() and data.isdisjoint(path.parents)}

    before = files()
    done = when_unlocked(haop, "-C", str(old.project.root), "move", *words, "--dry-run", "--json")
    assert done.code == 0, done.err
    changed = {path for path, _ in files().items() ^ before.items()}
    assert not changed, changed
    plan = json.loads(done.out)
    assert plan["done"] is False
    return [step.split()[0] for step in plan["steps"]]


@contextmanager
def move_target(old: Cluster, where: Path, nodes: int = 2) -> Iterator[Cluster]:
    """The project that `haop move` would create for the cluster: on this machine, on free ports, not started.

    Containers can reach its address, which `haop move --back` requires.
    """
    options = InitOptions(
        name=f"{old.project.spec.name}-moved",
        nodes=nodes,
        first_port=support.free_ports(nodes, 11000, 250),
        hosts=(this_host(),),
    )
    config = successor.create(old, where, options).project.root / "haop.toml"
    config.write_text(support.with_free_port_of_etcd(config.read_text()))
    cluster = Cluster.of(load(where))
    try:
        yield cluster
    finally:
        file_backup.stop(cluster.project)
        cluster.runtime.down(volumes=True, report=print)
        try_docker("volume", "rm", *(cache_volume(each.project.spec.name) for each in (old, cluster)))


def image(where: Path, postgres: int | None = None) -> str:
    """The image of the nodes, built once on this machine: a build on each of three hosts would take minutes."""
    cluster = support.make_project(where, runtime="hosts", nodes=2, postgres=postgres)
    try:
        cluster.runtime.create(cluster.services(), support.Quiet().step)
    finally:
        cluster.runtime.down(volumes=True, report=print)
    return next(service.image for service in cluster.services().values() if service.build and service.image)


def endpoint_images() -> tuple[str, str]:
    """The endpoint's image and its base, likewise."""
    base, folder = f"postgres:{support.PATRONI_POSTGRES}", shipped("compose") / "endpoint"
    endpoint = built_image_tag("haop-endpoint", folder / "Dockerfile", base=base)
    docker("build", "--force-rm", "--tag", endpoint, "--build-arg", f"BASE={base}", str(folder))
    return base, endpoint


def set_fast_failover(root: Path, *, on: bool = True) -> None:
    """Turn the option on or off in haop.toml. `sync_strict` is on in both cases."""
    config = root / "haop.toml"
    text = config.read_text().replace("# sync_strict", "sync_strict")
    config.write_text(re.sub(r"(?m)^(# )?fast_failover = \w+", f"fast_failover = {str(on).lower()}", text))


def doctor_findings(haop: Haop, cluster: Cluster) -> dict[tuple[str, str | None], dict[str, str]]:
    """The findings of `haop doctor`, by code and node."""
    document = json.loads(haop("-C", str(cluster.project.root), "doctor", "--json").out)
    findings = (finding for check in document["checks"] for finding in check["findings"])
    return {(finding["code"], finding["node"]): finding for finding in findings}


class Writer:
    """Inserts numbers into the table `moved` on whichever node is primary, and records the acknowledged ones."""

    def __init__(self, cluster: Cluster, others: Sequence[tuple[str, int]]) -> None:
        """`others` are the addresses and ports of more servers to try."""
        self.acknowledged: list[int] = []
        self.longest_gap = 0.0
        spec = cluster.project.spec
        support.sql(cluster, support.primary_of(cluster), "CREATE TABLE moved (n int)", database=spec.database)
        support.sql(cluster, support.primary_of(cluster), "GRANT ALL ON moved TO PUBLIC", database=spec.database)
        addresses = [("127.0.0.1", node.port) for node in spec.nodes] + [*others]
        target = {
            "host": ",".join(host for host, _ in addresses),
            "port": ",".join(str(port) for _, port in addresses),
            "user": spec.owner,
            "password": cluster.secrets.database_password,
            "dbname": spec.database,
            "target_session_attrs": "read-write",
            "sslmode": "require",
            "connect_timeout": "2",
        }
        self._target = make_conninfo("", **target)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._write)

    def __enter__(self) -> Self:
        self._thread.start()
        self.await_more()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def await_more(self, count: int = 1) -> None:
        """Wait for `count` more acknowledged writes."""
        wanted = len(self.acknowledged) + count
        wait_until(lambda: len(self.acknowledged) >= wanted, deadline=120, waiting_for=f"{count} acknowledged writes")

    def _write(self) -> None:
        number, last = 0, time.monotonic()
        while not self._stop.is_set():
            try:
                with psycopg.connect(self._target, autocommit=True) as link:
                    while not self._stop.is_set():
                        number += 1
                        link.execute("INSERT INTO moved VALUES (%s)", [number])
                        now = time.monotonic()
                        self.longest_gap, last = max(self.longest_gap, now - last), now
                        self.acknowledged.append(number)
                        time.sleep(0.01)
            except psycopg.Error:
                time.sleep(0.05)
