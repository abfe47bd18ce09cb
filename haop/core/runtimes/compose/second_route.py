"""Asks a node for a new session as the application does: from a container, and through no port of the host."""

from collections.abc import Sequence

from haop.clients.docker import libpq
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import run_inside, translate_errors
from haop.errors import HaopError

_EXEC_SECONDS = 10
# psql exits with 2 if it gets no session. A server that only lacks the database, or a free connection, works.
# In Debian's images PATH leads to slow wrappers in Perl.
_SCRIPT = """
PATH=/usr/lib/postgresql/${PG_MAJOR:-}/bin:$PATH
server="host=$1 hostaddr=$2 port=5432 dbname=haop_maintenance user=$HAOP_MONITOR_USER application_name=health
    sslmode=verify-full sslrootcert=$HAOP_SECRETS/ca.crt"
if timeout 2 psql -Xqw -d "$server passfile=$HAOP_SECRETS/passfile" -c '' ||
    { [ "$?" = 2 ] && pg_isready -q -t 2 -d "$server"; }; then echo yes; else echo no; fi
"""


def accepts_session(containers: Containers, network: str, name: str, host: str, others: Sequence[str]) -> bool:
    """Return whether a node accepts a PostgreSQL session on a Docker network.

    `host` is the node's name in its certificate.

    Another node asks, so that a cut network shows; the node itself only if none can.

    Raises:
        HaopError: no container could ask.
    """
    if not (address := _address(containers, network, name)):
        return False
    problem = "its container has stopped"
    for asker in (*others, name):
        if not _address(containers, network, asker):
            continue
        argv = ("sh", "-c", _SCRIPT, "sh", host, address)
        try:
            with translate_errors(f"run psql in {asker}"):
                done = run_inside(
                    containers.client,
                    containers.id(asker),
                    libpq.with_only((), argv),
                    user="postgres",
                    seconds=_EXEC_SECONDS,
                )
        except HaopError as error:
            problem = error.message
            continue
        if not done.code:
            return done.out.strip() == "yes"
        problem = f"sh in {asker} ended with exit code {done.code}"
    raise HaopError(f"cannot ask {name} from a container: {problem}")


def _address(containers: Containers, network: str, name: str) -> str | None:
    """Return a container's IP address on a network; None if it is stopped, paused or disconnected."""
    found = containers.inspect(name)
    if not found or found["State"]["Status"] != "running":
        return None
    return found["NetworkSettings"]["Networks"].get(network, {}).get("IPAddress") or None
