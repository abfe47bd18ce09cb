"""Writes through each address of the application, as its role. No table changes."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError
from haop.model.finding import Finding
from haop.model.service import Endpoint
from haop.model.text import one_line, shortened
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

# Its commit is flushed, and waits for the synchronous standbys, as any other does.
_WRITE = "SELECT pg_catalog.pg_logical_emit_message(true, 'haop', 'a write of the application')"
_PSQL = 'PGPORT=${PGPORT:-${HAOP_PORT:-5432}} exec psql -XAtqw -c "$1"'
_READY_SECONDS, _COMMIT_SECONDS = 15.0, 30


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """An address at which clients reach the primary."""

    address: Endpoint  # with the port 0: the one that the container's HAOP_PORT names
    failure: Finding  # its message is continued by the reason
    inside: str | None = None  # the service from whose container it is reached; None: from this machine
    engine: Containers | None = None  # that has the container, if the runtime does not place it
    pooled: bool = False


def failures(cluster: Cluster, routes: Iterable[Route]) -> Iterator[Finding]:
    """Yield a finding for each route that takes no write within some seconds."""
    for route in routes:
        if why := _problem(cluster, route):
            yield replace(route.failure, message=f"{route.failure.message}: {why}")


def _problem(cluster: Cluster, route: Route) -> str | None:
    reasons: list[str] = []

    def has_written() -> bool:
        try:
            _write(cluster, route)
        except HaopError as error:
            reasons.append(error.message)
            return False
        return True

    try:
        wait_until(has_written, deadline=_READY_SECONDS, pause=0.2, waiting_for="a write")
    except DeadlineExceeded:
        return reasons[-1]
    return None


def _write(cluster: Cluster, route: Route) -> None:
    login = replace(cluster.accounts.application, pooled=route.pooled)
    if not route.inside:
        with connected(route.address, login, answer_seconds=_COMMIT_SECONDS) as session:
            session.execute(_WRITE)
        return
    from haop.clients.docker import helpers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    containers = route.engine or cluster.runtime.containers(route.inside)
    if not (found := containers.inspect(route.inside)) or not found["State"]["Running"]:
        raise HaopError(f"{route.inside} does not run")
    variables = {"PGHOST": route.address.host, "PGPORT": str(route.address.port or ""), "PGUSER": login.user}
    variables |= {"PGDATABASE": login.database, "PGPASSWORD": login.password, "PGCONNECT_TIMEOUT": "5"}
    argv = ("timeout", str(_COMMIT_SECONDS), "sh", "-c", _PSQL, "sh", _WRITE)
    if (done := helpers.run_in(containers, found["Id"], argv, variables)).code:
        raise HaopError(shortened(one_line(" ".join(done.err.split()).removeprefix("psql: error: "))) or "no answer")
