"""`haop psql`: psql on a node, as the owner of the application's database or as the superuser."""

import os
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from enum import StrEnum
from typing import IO

from haop.core.cluster import Cluster
from haop.core.runtimes.base import PASSFILE_LINES
from haop.errors import Refused
from haop.model import authentication, settings
from haop.model.status import no_primary_error
from haop.system.programs import run_in_terminal

_CONNECT_SECONDS = "5"


class NodeRole(StrEnum):
    """The role of the node to connect to."""

    PRIMARY = "primary"
    STANDBY = "standby"


def choose(cluster: Cluster, role: NodeRole) -> str:
    """The primary, or the first standby that streams.

    Raises:
        NoPrimary: there is no primary, or two.
        Refused: no standby is streaming.
    """
    if cluster.project.spec.follows:  # its only node
        return cluster.project.spec.nodes[0].name
    status = cluster.engine.observe()
    if role is NodeRole.STANDBY:
        for node in status.standbys:
            if status.streams(node.name):
                return node.name
        raise Refused("no standby is streaming", hint="haop status; or connect to any node: haop psql NODE")
    if not status.primary:
        found = " and ".join(node.name for node in status.primaries) or "none"
        raise no_primary_error(
            status, f"expected one primary, found {found}", "haop status; or connect to any node: haop psql NODE"
        )
    return status.primary.name


def psql(
    cluster: Cluster,
    node: str,
    arguments: Sequence[str],
    *,
    superuser: bool,
    stdin: IO[bytes] | None = None,
    on_stderr: Callable[[bytes], None] | None = None,
) -> int:
    """Run psql on a node, on haop's terminal. Returns psql's exit code.

    Uses the psql of this machine if there is one, else the one in the node's container.
    `stdin` and `on_stderr` are those of `hand_over`.

    Raises:
        Refused: there is no psql.
        CommandFailed: it could not be started.
    """
    runtime = cluster.runtime
    if program := runtime.psql():
        with _passfile(cluster, superuser=superuser) as path:
            environment = {**os.environ, **_libpq_environment(cluster, node, superuser=superuser), "PGPASSFILE": path}
            return run_in_terminal(
                (str(program), *arguments), environment=environment, stdin=stdin, on_stderr=on_stderr
            )
    terminal = (stdin or sys.stdin).isatty() and sys.stdout.isatty()
    if argv := runtime.psql_in_container(node, arguments, superuser=superuser, terminal=terminal):
        passwords = cluster.accounts.known_passwords.items()
        lines = (
            authentication.passfile_host_line("127.0.0.1", role, password)
            for role, password in passwords
            if role in cluster.project.spec.roles or role in cluster.accounts.held_passwords
        )
        environment = {**os.environ, PASSFILE_LINES: "\n".join(lines)}
        return run_in_terminal(argv, environment=environment, stdin=stdin, on_stderr=on_stderr)
    raise Refused("no psql on this machine", hint="Debian: apt-get install postgresql-client")


def _libpq_environment(cluster: Cluster, node: str, *, superuser: bool) -> dict[str, str]:
    """Return libpq's environment variables for a session on the node.

    They are no arguments, so that the user's arguments after `--` override them.
    """
    endpoint, ca = cluster.runtime.endpoint(node), cluster.accounts.admin.ca
    user = cluster.secrets.admin_user if superuser else cluster.project.spec.owner
    return {
        "PGHOST": endpoint.host,
        "PGPORT": str(endpoint.port),
        "PGUSER": user,
        "PGDATABASE": cluster.project.spec.database,
        "PGAPPNAME": "haop psql",
        "PGCONNECT_TIMEOUT": _CONNECT_SECONDS,
        "PGOPTIONS": settings.libpq_options(settings.psql_settings(superuser=superuser, login=user)),
        **(
            authentication.verification_variables(str(ca))
            if ca
            else {"PGSSLMODE": "disable", **authentication.verification_variables(None)}
        ),
    }


@contextmanager
def _passfile(cluster: Cluster, *, superuser: bool) -> Iterator[str]:
    """A file with the declared roles' passwords, and the superuser's if needed; mode 0600, in memory if possible."""
    candidates = (os.environ.get("XDG_RUNTIME_DIR"), "/dev/shm")  # noqa: S108 - the file's name is random, its mode 0600
    folder = next((path for path in candidates if path and os.access(path, os.W_OK | os.X_OK)), None)
    spec, secrets = cluster.project.spec, cluster.secrets
    accounts = cluster.accounts.known_passwords
    accounts |= {secrets.admin_user: secrets.admin_password} if superuser else {}
    with tempfile.NamedTemporaryFile("w", prefix="haop-", dir=folder, encoding="utf-8") as file:
        for endpoint in (cluster.runtime.endpoint(node.name) for node in spec.nodes):
            for user, password in accounts.items():
                file.write(f"{authentication.passfile_line(endpoint, user, password)}\n")
        file.flush()
        yield file.name
