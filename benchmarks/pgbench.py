"""Runs pgbench as the application's role."""

import os

from haop.clients.postgres.binaries import installation
from haop.clients.postgres.connection import Login
from haop.model.service import Endpoint
from haop.system.programs import run


def pgbench(endpoint: Endpoint, login: Login, *words: str, major: int, seconds: float = 300) -> str:
    """Run pgbench against one server and return its output."""
    tls = {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": str(login.ca)} if login.ca else {}
    argv = (
        str(installation(major).bindir / "pgbench"),
        "-h",
        endpoint.host,
        "-p",
        str(endpoint.port),
        "-U",
        login.user,
        *words,
        login.database,
    )
    environment = {"PATH": os.environ["PATH"], "PGPASSWORD": login.password, **tls}
    return run(argv, environment=environment, timeout=seconds + 120).stdout
