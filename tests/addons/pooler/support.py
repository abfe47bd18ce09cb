"""A cluster with a pooler, and applications that write through it."""

import shutil
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import psycopg
import pytest

from haop.addons.connect import dsn
from haop.addons.pooler import feature as pooler
from haop.core.cluster import Cluster
from haop.core.operations import switchover
from haop.core.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import REQUIRED
from tests.core.compose import stacks
from tests.support import Quiet


@dataclass
class Client:
    """Writes in transactions of two statements, as an application does."""

    conninfo: str
    written: int = 0
    longest: float = 0.0  # from the first attempt of a transaction to its success
    errors: list[str] = field(default_factory=list)

    def run(self, until: threading.Event) -> None:
        """Write until the event is set; reconnect after each error."""
        link, begun = None, time.monotonic()
        while not until.wait(0.005):
            try:
                link = link or connect(self.conninfo)
                with link.transaction():
                    link.execute("INSERT INTO pooled VALUES (1)")
                    link.execute("SELECT 1")
                self.written += 1
                self.longest = max(self.longest, time.monotonic() - begun)
                begun = time.monotonic()
            except psycopg.Error as error:
                self.errors.append(str(error))
                link = None
        if link is not None:
            link.close()


def connect(conninfo: str) -> psycopg.Connection[tuple[object, ...]]:
    """Open an application session that uses no prepared statements."""
    return psycopg.connect(conninfo, autocommit=True, prepare_threshold=None)


def pooler_dsn(cluster: Cluster, *, read: bool = False) -> str:
    return dsn.libpq(dsn.through_pooler(cluster, read=read, network=False, show_password=True))


@contextmanager
def clients(conninfo: str, count: int = 10) -> Iterator[list[Client]]:
    """Run `count` clients for the duration of the context."""
    until, found = threading.Event(), [Client(conninfo) for _ in range(count)]
    threads = [threading.Thread(target=client.run, args=(until,)) for client in found]
    for thread in threads:
        thread.start()
    try:
        wait_until(lambda: all(client.written for client in found), deadline=30, waiting_for="their first writes")
        yield found
    finally:
        until.set()
        for thread in threads:
            thread.join()


def await_writes(writers: Sequence[Client]) -> None:
    """Wait until each client has committed a transaction that began after this call."""
    before = [client.written + 1 for client in writers]
    wait_until(
        lambda: all(client.written > count for client, count in zip(writers, before, strict=True)),
        deadline=60,
        waiting_for="every client to write again",
    )


@contextmanager
def pooled(
    runtime: str,
    *,
    guard: bool = False,
    endpoint: bool = False,
    parameters: Mapping[str, str] | None = None,
    postgres: int | None = None,
    stand_in: str | None = None,
) -> Iterator[Cluster]:
    """A running cluster with a pooler that answers, and a table `pooled`; `stand_in` is a folder of tests/images."""
    with support.folder() as folder:
        made = support.make_project(
            folder / "shop", runtime=runtime, guard=guard, endpoint=endpoint, parameters=parameters, postgres=postgres
        )
        if stand_in:
            stacks.with_image(made, stacks.build_test_image(stand_in))
        config = made.project.root / "haop.toml"
        config.write_text(config.read_text() + pooler_table(runtime))
        with support.running(Cluster.of(load(made.project.root))) as cluster:
            statement = "CREATE TABLE pooled (n int); GRANT ALL ON pooled TO PUBLIC"
            support.sql(cluster, support.primary_of(cluster), statement, database="shop")
            wait_until(lambda: answers(pooler_dsn(cluster)), deadline=30, waiting_for="the pooler")
            yield cluster


def pooler_table(runtime: str) -> str:
    """The `[pooler]` table to append to `haop.toml`; skips the test if PgBouncer is not installed."""
    if runtime == "local" and not shutil.which("pgbouncer", path="/usr/sbin:/usr/bin"):
        (pytest.fail if "pgbouncer" in REQUIRED else pytest.skip)("pgbouncer is not on this machine")
    return f"\n[pooler]\nport = {support.free_ports(1)}\n"


def version(cluster: Cluster) -> tuple[int, int]:
    """The major and minor version of the cluster's PgBouncer."""
    major, minor = pooler.version(cluster).split(".")[:2]
    return int(major), int(minor)


def answers(conninfo: str) -> bool:
    """Whether a session can be opened."""
    with suppress(psycopg.Error):
        connect(conninfo).close()
        return True
    return False


def switch_over(cluster: Cluster, *, force: bool = False) -> None:
    switchover.execute(cluster, switchover.plan(cluster, None), Quiet(), lambda *_: None, force=force)


def reads_from_standby(cluster: Cluster) -> bool | None:
    """Whether a standby answers reads; None if a session was just lost."""
    try:
        with connect(pooler_dsn(cluster, read=True)) as link:
            ((standby,),) = link.execute("SELECT pg_is_in_recovery()").fetchall()
    except psycopg.Error:
        return None
    return bool(standby)
