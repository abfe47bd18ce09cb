"""The programs of `clients/`, each with one session of a real driver.

A client reads its address from ADDRESS; with UNPREPARED it turns prepared statements off in its code. For each line of
its input it runs `SELECT attempt(line)` once, and prints "ok NODE" or "error MESSAGE". After an error it connects again
as its driver or framework does; it never repeats a statement.
"""

import os
import select
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import REQUIRED

CLIENTS = Path(__file__).parent / "clients"
INSTALLED = Path(__file__).parents[3] / ".venv" / "drivers"
_JAR = Path("/usr/share/java/postgresql.jar")
_PYTHON = (sys.executable, str(CLIENTS / "client.py"))
_NODE = ("node", str(CLIENTS / "client.js"))
_GO = str(INSTALLED / "go-client")
_ANSWER_SECONDS = 120
READ = "read"  # the token that writes nothing
_ATTEMPT = f"""
    CREATE TABLE written (token text PRIMARY KEY);
    CREATE FUNCTION attempt(token text) RETURNS text LANGUAGE plpgsql AS $$
    BEGIN
        IF token <> '{READ}' THEN INSERT INTO written VALUES (token); END IF;
        RETURN current_setting('cluster_name');
    END $$
"""


@dataclass(frozen=True)
class Driver:
    name: str
    form: str  # its `haop dsn --format`
    argv: tuple[str, ...]


DRIVERS = (
    Driver("psycopg", "libpq", (*_PYTHON, "psycopg")),
    Driver("libpq's variables", "env", (*_PYTHON, "environment")),
    Driver("Django", "django", (*_PYTHON, "django")),
    Driver("SQLAlchemy", "sqlalchemy", (*_PYTHON, "sqlalchemy")),
    Driver("asyncpg", "asyncpg", (*_PYTHON, "asyncpg")),
    Driver("node-postgres", "node-postgres", (*_NODE, "node-postgres")),
    Driver("postgres.js", "node", (*_NODE, "postgres.js")),
    Driver("Prisma", "prisma", (*_NODE, "prisma")),
    Driver("JDBC", "jdbc", ("java", "-cp", f"{_JAR}:{INSTALLED / 'java'}", "Client")),
    Driver("PDO", "pdo", ("php", str(CLIENTS / "client.php"))),
    Driver("Active Record", "rails", ("ruby", str(CLIENTS / "client.rb"))),
    Driver("pgx", "go", (_GO, "pgx")),
    Driver("lib/pq", "go-pq", (_GO, "postgres")),
)


@dataclass
class Client:
    name: str
    process: subprocess.Popen[str]
    acknowledged: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    node: str | None = None  # the node that answered the last attempt; None after an error
    _attempts: int = 0

    def write(self) -> str | None:
        """Insert one row and return the node that acknowledged it."""
        self._attempts += 1
        if self.attempt(token := f"{self.name} {self._attempts}"):
            self.acknowledged.append(token)
        return self.node

    def attempt(self, token: str) -> str | None:
        print(token, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], _ANSWER_SECONDS)[0], f"{self.name} hangs"
        outcome, _, text = self.process.stdout.readline().strip().partition(" ")
        assert outcome in {"ok", "error"}, f"{self.name} has ended: {outcome} {text}"
        self.node = text if outcome == "ok" else None
        if not self.node:
            self.errors.append(text)
        return self.node


@contextmanager
def client(driver: Driver, address: str, *, label: str = "", unprepared: bool = False) -> Iterator[Client]:
    environment = {
        "PATH": os.environ["PATH"],
        "ADDRESS": address,
        **({"UNPREPARED": "1"} if unprepared else {}),
        "PYTHONPATH": str(INSTALLED / "python"),
        "NODE_PATH": f"{INSTALLED}/node_modules:{INSTALLED}/generated",
    }
    pipe = subprocess.PIPE
    with subprocess.Popen(driver.argv, stdin=pipe, stdout=pipe, text=True, env=environment) as process:
        try:
            yield Client(f"{driver.name} {label}".strip(), process)
        finally:
            process.kill()


def require_drivers() -> None:
    """Skip the test, with the reason, if a driver is missing."""
    files = (_JAR, INSTALLED / "python", INSTALLED / "generated", INSTALLED / "java", Path(_GO))
    missing = [name for name in ("node", "java", "php", "ruby") if not shutil.which(name)]
    missing += [str(path) for path in files if not path.exists()]
    if missing:
        reason = f"missing: {', '.join(missing)}; tests/addons/drivers/install installs the drivers"
        (pytest.fail if "drivers" in REQUIRED else pytest.skip)(reason)


def prepare(cluster: Cluster) -> None:
    """Create the function that clients call, and wait until the standby has it."""
    with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as owner:
        owner.execute(_ATTEMPT)
    database, standby = cluster.project.spec.database, support.standby_of(cluster)
    wait_until(
        lambda: support.sql(cluster, standby, "SELECT 1 FROM pg_proc WHERE proname = 'attempt'", database=database),
        deadline=30,
        waiting_for="the standby to replay",
    )


def lost(cluster: Cluster, clients: list[Client]) -> set[str]:
    """The acknowledged writes that the primary does not have."""
    database = cluster.project.spec.database
    rows = support.sql(cluster, support.primary_of(cluster), "TABLE public.written", database=database)
    return {token for each in clients for token in each.acknowledged} - {token for (token,) in rows}
