"""Drivers with default settings and one host name survive a kill, a hang and a switchover through the endpoint."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from haop.addons.endpoint import config
from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.addons.drivers.programs import DRIVERS, Client, Driver, client, lost, prepare, require_drivers
from tests.conftest import Haop, require
from tests.guard.conftest import await_healthy, await_watching
from tests.tiers.versions import OLDEST

# These clients only parse their format, and connect with psycopg.
OF_PSYCOPG = {"env", "django", "sqlalchemy"}


@pytest.fixture
def shop() -> Iterator[Cluster]:
    """A cluster with TLS, which lib/pq requires by default."""
    require_drivers()
    with support.folder() as folder:
        made = support.make_project(folder / "shop", postgres=require(OLDEST), guard=True, endpoint=True)
        with support.running(made) as cluster:
            prepare(cluster)
            yield cluster


def plain_address(cluster: Cluster, driver: Driver) -> str:
    """The connection string of an application that is unaware of haop."""
    port = config.address(cluster.project.spec, read=False, network=False).port
    password = cluster.secrets.database_password
    return {
        "jdbc": f"jdbc:postgresql://localhost:{port}/shop?user=shop&password={password}",
        "pdo": f"pgsql:host=localhost;port={port};dbname=shop;user=shop;password={password}",
    }.get(driver.form, f"postgresql://shop:{password}@localhost:{port}/shop")


@contextmanager
def writing(clients: list[Client]) -> Iterator[Callable[[str], None]]:
    """Keep every client writing. Yield a function that waits until a node has acknowledged a write of each."""
    done = threading.Event()

    def keep_writing(each: Client) -> None:
        while not done.wait(0.02):
            each.write()

    def await_writes_on(node: str) -> None:
        def all_write() -> bool:
            for ended in filter(Future.done, writers):
                ended.result()
            return all(each.node == node for each in clients)

        wait_until(all_write, deadline=120, waiting_for=f"every client to write on {node}")

    with ThreadPoolExecutor(len(clients)) as pool:
        writers = [pool.submit(keep_writing, each) for each in clients]
        try:
            yield await_writes_on
        finally:
            done.set()


def test_a_fault_costs_a_session_at_most_one_error_and_no_write(haop: Haop, shop: Cluster) -> None:
    def switch_over(_: str) -> None:
        assert haop("-C", str(shop.project.root), "switchover", "--yes").code == 0

    errors = {}
    with ExitStack() as stack:
        drivers = [driver for driver in DRIVERS if driver.form not in OF_PSYCOPG]
        clients = [stack.enter_context(client(driver, plain_address(shop, driver))) for driver in drivers]
        with writing(clients) as await_writes_on:
            await_writes_on("db1")
            assert not {each.name: each.errors for each in clients if each.errors}
            faults = {"kill": shop.runtime.kill, "hang": shop.runtime.pause, "switchover": switch_over}
            for fault, inject in faults.items():
                await_watching(shop)
                old, new = support.primary_of(shop), support.standby_of(shop)
                inject(old)
                await_writes_on(new)
                await_healthy(shop)
                for each in clients:
                    errors[fault, each.name], each.errors = each.errors, []
                    print(fault, each.name, len(errors[fault, each.name]), *errors[fault, each.name][:3], sep="\t")
    assert not {case: found for case, found in errors.items() if len(found) > 1}
    assert not lost(shop, clients)
