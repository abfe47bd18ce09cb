"""The interface of a cluster in the failover benchmark, and the base class for the peers.

A *node* is a PostgreSQL server plus, for a peer, its agent process. A fault hits both.
"""

import signal
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import psutil
from psycopg import sql

from haop.clients.postgres.connection import Login, connected
from haop.errors import CommandFailed, ConnectionFailed
from haop.model.service import Endpoint
from haop.system.programs import run
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    import subprocess

APPLICATION = "shop"
TABLE = "CREATE TABLE IF NOT EXISTS gaps (id bigint PRIMARY KEY)"
_STREAMING = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND NOT pg_is_in_recovery()"


class Side(ABC):
    """A cluster of two nodes."""

    name: str
    version: str
    nodes: Mapping[str, Endpoint]
    admin: Login
    application: Login
    rejoins_itself = False  # whether a killed node rejoins without an operator

    @abstractmethod
    def switchover(self, to: str) -> None:
        """Promote that standby with the side's switchover command, and wait for the command."""

    @abstractmethod
    def rejoin(self, node: str, primary: str) -> None:
        """Make a stopped, killed or resumed node a standby of that primary, in the side's own way."""

    @abstractmethod
    def postmaster(self, node: str) -> psutil.Process:
        """The node's postmaster."""

    def processes(self, node: str) -> list[psutil.Process]:
        """All processes of the node, parents first, because they could restart their children."""
        postmaster = self.postmaster(node)
        return [postmaster, *postmaster.children(recursive=True)]

    def kill(self, node: str) -> None:
        """SIGKILL to every process of the node."""
        _signal_all(self, node, signal.SIGKILL)

    def hang(self, node: str) -> list[psutil.Process]:
        """SIGSTOP to every process of the node; returns those processes."""
        return _signal_all(self, node, signal.SIGSTOP)

    def resume(self, node: str, hung: list[psutil.Process]) -> None:
        """SIGCONT to the stopped processes that still exist."""
        for process in hung:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGCONT)

    def cut(self, node: str) -> None:
        """Stop replication with SIGSTOP to the primary's WAL senders. They die with the node."""
        senders = [each for each in self.postmaster(node).children() if "walsender" in _title(each)]
        if not senders:
            raise CommandFailed(f"{node} has no WAL sender")
        for sender in senders:
            sender.send_signal(signal.SIGSTOP)

    def settled(self) -> bool:
        """Whether all of the side's own processes are ready for the next fault, once a standby streams."""
        return True

    def failover_phases(self, since: float) -> Mapping[str, float]:
        """Seconds from that wall-clock time to each phase of the failover.

        Raises:
            Refused: it was not the side's own automatic failover, so that the repetition does not count.
        """
        return {}

    def ready(self) -> str | None:
        """The primary's name, once the other node streams from it and the side has settled; None until then."""
        found = []
        for name, endpoint in self.nodes.items():
            try:
                with connected(endpoint, self.admin) as connection:
                    row = connection.execute(_STREAMING).fetchone()
            except ConnectionFailed:
                return None
            if row and row[0]:
                found.append(name)
        return found[0] if len(found) == 1 and self.settled() else None

    def await_ready(self, seconds: float = 60.0, pause: float = 0.1) -> str:
        """Wait for `ready`, and return the primary's name.

        Raises:
            DeadlineExceeded: the cluster was not ready within `seconds`.
        """
        return wait_until(self.ready, deadline=seconds, waiting_for=f"redundancy of {self.name}", pause=pause)


class Peer(Side):
    """A cluster of local processes under another failover manager; each node's agent is a child of this process."""

    def __init__(self, folder: Path, bindir: Path) -> None:
        self.folder = folder
        self.bindir = bindir
        self.agents: dict[str, subprocess.Popen[bytes]] = {}

    def postmaster(self, node: str) -> psutil.Process:
        pid = (self.folder / node / "postmaster.pid").read_text().split()[0]
        return psutil.Process(int(pid))

    def processes(self, node: str) -> list[psutil.Process]:
        """The agent and its children, the postmaster and its children, each once."""
        agent = psutil.Process(self.agents[node].pid)
        found = [agent, *agent.children(recursive=True), *super().processes(node)]
        return list(dict.fromkeys(found))

    def stop_agent(self, node: str) -> None:
        """Send SIGTERM, as a service manager does, and wait for the agent to exit; it may have exited already."""
        self.agents[node].terminate()
        self.agents[node].wait(60)


def _signal_all(side: Side, node: str, number: signal.Signals) -> list[psutil.Process]:
    """Signal all processes of the node, including any that are forked meanwhile."""
    sent: list[psutil.Process] = []
    processes = side.processes(node)
    while fresh := [each for each in processes if each not in sent]:
        for process in fresh:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)
        sent += fresh
        if number is not signal.SIGKILL:
            processes = side.processes(node)
    return sent


def make_application(endpoint: Endpoint, admin: Login, application: Login) -> None:
    """Make the application's role, and its database where it is missing."""
    role, password = sql.Identifier(application.user), sql.Literal(application.password)
    database = sql.Identifier(application.database)
    with connected(endpoint, admin, answer_seconds=30) as connection:
        connection.execute(sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}").format(role, password))
        exists = connection.execute("SELECT 1 FROM pg_database WHERE datname = %s", [application.database]).fetchone()
        verb = "ALTER DATABASE {} OWNER TO {}" if exists else "CREATE DATABASE {} OWNER {}"
        connection.execute(sql.SQL(verb).format(database, role))


def make_table(side: Side, primary: str) -> None:
    """Create or truncate the clients' table."""
    with connected(side.nodes[primary], side.application, answer_seconds=30) as connection:
        connection.execute(TABLE)
        connection.execute("TRUNCATE gaps")


def survivors(side: Side, primary: str) -> set[int]:
    """The row numbers on the primary."""
    with connected(side.nodes[primary], side.application, answer_seconds=30) as connection:
        return {int(number) for (number,) in connection.execute("SELECT id FROM gaps")}


def package_version(name: str) -> str:
    """The upstream version of an installed Debian package."""
    return run(("dpkg-query", "-W", "-f", "${Version}", name)).stdout.split("-")[0]


def _title(process: psutil.Process) -> str:
    """The process title; "" if the process has exited."""
    try:
        return " ".join(process.cmdline())
    except psutil.NoSuchProcess:
        return ""
