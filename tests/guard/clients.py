"""Plain psycopg clients: one with a multi-host connection string, two that connect directly to one node."""

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import psycopg

from haop.clients.postgres.connection import Login
from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support

PROBE = "haop test"  # these clients write to standbys on purpose; `haop status` would report any other name
_PACE, _DEADLINE = 0.01, 1.0


@dataclass
class Client:
    """Inserts consecutive numbers and records which were acknowledged, and when."""

    conninfo: str
    numbers: Iterator[int]
    persistent: bool = True  # reuse the connection until it fails
    acknowledged: dict[int, float] = field(default_factory=dict)  # number -> monotonic start time of its INSERT

    def run(self, until: threading.Event) -> None:
        link: psycopg.Connection[tuple[object, ...]] | None = None
        while not until.wait(_PACE):
            number, begun = next(self.numbers), time.monotonic()
            try:
                link = link or psycopg.connect(self.conninfo, autocommit=True, application_name=PROBE)
                with statement_deadline(link):
                    link.execute("INSERT INTO ledger VALUES (%s)", [number])
                self.acknowledged[number] = begun
            except psycopg.Error:
                _close(link)
                link = None
            if not self.persistent:
                _close(link)
                link = None
        _close(link)

    def since(self, moment: float) -> list[int]:
        return [number for number, begun in self.acknowledged.copy().items() if begun > moment]


def _close(link: psycopg.Connection[tuple[object, ...]] | None) -> None:
    if link is not None:
        link.close()


@contextmanager
def statement_deadline(link: psycopg.Connection[tuple[object, ...]]) -> Iterator[None]:
    """Shut down the socket if a statement gets no answer within the deadline."""
    timer = threading.Timer(_DEADLINE, _shutdown_socket, [link.fileno()])
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def _shutdown_socket(number: int) -> None:
    import os
    import socket

    with suppress(OSError):
        sock = socket.socket(fileno=os.dup(number))
        sock.shutdown(socket.SHUT_RDWR)
        sock.close()


@dataclass
class Clients:
    cluster: Cluster
    application: Client
    direct: tuple[Client, Client]  # to the initial primary: one persistent connection, one reconnecting

    def acknowledged(self) -> set[int]:
        return {number for client in (self.application, *self.direct) for number in client.acknowledged.copy()}

    def lost(self) -> set[int]:
        """Acknowledged rows that are missing on the primary."""
        acknowledged = self.acknowledged()
        rows = support.sql(self.cluster, support.primary_of(self.cluster), "SELECT id FROM ledger", database="shop")
        return acknowledged - {int(str(row[0])) for row in rows}

    def await_writes(self) -> None:
        """Wait until new writes of the application are acknowledged."""
        now = time.monotonic()
        wait_until(lambda: len(self.application.since(now)) > 5, deadline=90, waiting_for="writes of the application")


@contextmanager
def clients(cluster: Cluster) -> Iterator[Clients]:
    """Run the clients for the duration of the context."""
    old, spec, login = support.primary_of(cluster), cluster.project.spec, cluster.accounts.application
    support.sql(
        cluster,
        old,
        "DROP TABLE IF EXISTS ledger; CREATE TABLE ledger (id int PRIMARY KEY); "
        f"ALTER TABLE ledger OWNER TO {spec.owner}",
        database=spec.database,
    )
    names = [old, *(node.name for node in spec.nodes if node.name != old)]
    numbers = itertools.count(1)
    multi_host, single_host = (_conninfo(cluster, chosen, login) for chosen in (names, [old]))
    made = Clients(
        cluster,
        Client(f"{multi_host} target_session_attrs=read-write", numbers),
        (Client(single_host, numbers), Client(single_host, numbers, persistent=False)),
    )
    until = threading.Event()
    threads = [threading.Thread(target=client.run, args=(until,)) for client in (made.application, *made.direct)]
    for thread in threads:
        thread.start()
    try:
        made.await_writes()
        yield made
    finally:
        until.set()
        for thread in threads:
            thread.join()


def _conninfo(cluster: Cluster, names: list[str], login: Login) -> str:
    ports = ",".join(str(cluster.runtime.endpoint(name).port) for name in names)
    hosts = ",".join("127.0.0.1" for _ in names)
    parameters = " ".join(f"{key}='{value}'" for key, value in login.parameters().items())
    return f"host={hosts} port={ports} connect_timeout=2 gssencmode=disable {parameters}"
