"""Real consumers, at their defaults: none asks for a failover slot."""

import os
import re
import signal
import subprocess
from contextlib import contextmanager, suppress

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from haop.clients.postgres.binaries import installation
from haop.core.operations import status
from haop.core.runtimes.local import preflight
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require

LOGICAL = {"wal_level": "logical"}


def on_primary(cluster, statement):
    return support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def eventually(condition, what, deadline=60):
    def holds():
        with suppress(HaopError, AssertionError):  # there may be no primary yet
            return condition()

    return wait_until(holds, deadline=deadline, pause=0.2, waiting_for=what)


def findings(cluster):
    """The findings about logical replication, by their codes."""
    return {each.code: each for each in status.observe(cluster).findings if each.code.startswith("logical-")}


def await_copies(cluster):
    def are_ready():
        found = status.observe(cluster)
        everyone = len(found.status.standbys) == len(cluster.project.spec.nodes) - 1
        return everyone and found.status.primary and not any(f.code.startswith("logical-") for f in found.findings)

    eventually(are_ready, "every standby to have the slots")


def conninfo(cluster):
    """Of every node; libpq finds the primary."""
    places = [cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes]
    return make_conninfo(
        host=",".join(place.host for place in places),
        port=",".join(str(place.port) for place in places),
        user="postgres",
        dbname="shop",
        target_session_attrs="primary",
        connect_timeout=2,
    )


def consumer_version(cluster):
    """The build of 18 that comes with the tests has no TLS."""
    return require(15 if cluster.runtime.tls else 18)


class Ledger:
    """Writes rows, and knows which of them were acknowledged."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.acknowledged = set()
        self._next = 0
        on_primary(cluster, "CREATE TABLE feed (id int PRIMARY KEY, mark text); CREATE PUBLICATION feed FOR TABLE feed")

    def write(self, rows=1):
        password = self.cluster.secrets.postgres_password
        with psycopg.connect(conninfo(self.cluster), password=password, autocommit=True) as connection:
            for _ in range(rows):
                self._next += 1
                connection.execute("INSERT INTO feed VALUES (%s, %s)", [self._next, f"<row {self._next}>"])
                self.acknowledged.add(self._next)

    def write_until(self, stop):
        while not stop.wait(0.05):
            with suppress(psycopg.OperationalError):
                self.write(5)


@contextmanager
def pg_recvlogical(cluster, slot, folder):
    """Yields a function that returns the rows that it has read."""
    command = [
        installation(consumer_version(cluster)).bindir / "pg_recvlogical",
        "-d",
        conninfo(cluster),
        "--slot",
        slot,
    ]
    environment = {**os.environ, "PGPASSWORD": cluster.secrets.postgres_password}
    subprocess.run([*command, "--create-slot", "--plugin", "pgoutput"], env=environment, check=True)
    file = folder / slot
    file.touch()
    options = ["-o", "proto_version=1", "-o", "publication_names=feed", "--fsync-interval=1", "--status-interval=1"]
    with subprocess.Popen([*command, "--start", "--file", file, *options], env=environment) as process:
        try:
            yield lambda: {int(number) for number in re.findall(rb"<row (\d+)>", file.read_bytes())}
        finally:
            process.kill()


@contextmanager
def subscription(cluster, folder):
    """On a server that only initdb and postgres have made. Yields a function that returns the rows that it has."""
    home, port = folder / "subscriber", support.free_ports(1)
    home.mkdir()
    major = consumer_version(cluster)
    user, bindir = {}, installation(major).bindir
    if os.geteuid() == 0:
        nobody = preflight.choose_user(None, folder)
        os.chown(home, nobody.uid, nobody.gid)
        user, bindir = {"user": nobody.uid, "group": nobody.gid}, support.runnable_bindir(major, nobody, folder)
    run = {"cwd": home, "env": {"HOME": str(home)}, "stdout": subprocess.DEVNULL, **user}
    subprocess.run([bindir / "initdb", "-D", "data", "-U", "postgres", "-A", "trust", "--no-sync"], check=True, **run)
    settings = [f"--port={port}", "--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--fsync=off"]
    with subprocess.Popen([bindir / "postgres", "-D", "data", *settings], **run) as server:
        try:

            def connect():
                with suppress(psycopg.OperationalError):
                    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True)

            with eventually(connect, "the subscriber") as connection:
                source = make_conninfo(conninfo(cluster), password=cluster.secrets.postgres_password)
                connection.execute("CREATE TABLE feed (id int PRIMARY KEY, mark text)")
                connection.execute(sql.SQL("CREATE SUBSCRIPTION sub CONNECTION {} PUBLICATION feed").format(source))
                copied = "SELECT 1 FROM pg_subscription_rel WHERE srsubstate = 'r'"  # docs/connect.md
                eventually(lambda: connection.execute(copied).fetchone(), "the first copy of the table")
                yield lambda: {number for (number,) in connection.execute("SELECT id FROM feed")}
        finally:
            server.send_signal(signal.SIGQUIT)
