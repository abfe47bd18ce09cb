"""Before a move stops writes: a login as the application, through a temporary container of the new endpoint."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from haop.addons.endpoint import running
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.model.text import one_line, shortened
from haop.system.progress import Progress
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers

TO_STANDBY = {"HAOP_LEADS_TO": "standby"}  # the new cluster has no primary yet
_ROUTE_SECONDS = 30.0
_ACCEPTING, _REJECTING = 0, 1  # exit codes of pg_isready
_AUTHORITY = "/dev/shm/haop-secrets/ca.crt"  # noqa: S108 - in the endpoint's container
_UNVERIFIED = {"PGSSLMODE": "prefer", "PGSSLROOTCERT": ""}


def run(cluster: Cluster, address: Endpoint, start: Callable[[str], None], progress: Progress) -> None:
    """Log in at the application's address through a temporary container of the new endpoint.

    `start` starts the container under the name that it is given.

    Raises:
        HaopError: with the cause; nothing has changed for clients.
    """
    from haop.clients.docker import temporary  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    containers, name = cluster.runtime.adopted_endpoints.local, f"{cluster.project.spec.name}-move-rehearsal"
    modes = ["verify-full"]
    if not cluster.project.spec.require_tls:
        modes.append("disable")
    with progress.step(f"try {address.host} with the new cluster"):
        running.provide_service(cluster)
        running.provide_service(cluster, only_here=True)
        with temporary.named(containers.client, name):
            start(name)
            for mode in modes:
                _await_login(cluster, containers, name, address, mode)


def _await_login(cluster: Cluster, containers: Containers, container: str, address: Endpoint, mode: str) -> None:
    from haop.clients.docker import helpers  # noqa: PLC0415 - see above

    login = cluster.accounts.application
    variables = {"PGHOST": address.host, "PGHOSTADDR": "127.0.0.1", "PGPORT": str(address.port), "PGUSER": login.user}
    variables |= {"PGDATABASE": login.database, "PGPASSWORD": login.password, "PGCONNECT_TIMEOUT": "5"}
    variables |= {"PGSSLMODE": mode, "PGSSLROOTCERT": _AUTHORITY}
    argv = (_program(cluster, "psql"), "-XAtqw", "-c", "SELECT")
    last_error = ""

    def failure(cause: str, remedy: str) -> HaopError:
        log = " / ".join(helpers.last_lines(containers, container)) or "nothing"
        return HaopError(
            f"{login.user} cannot use the new cluster through {address.host}: {cause}; its log has: {log}",
            hint=Hint(f"nothing has changed for clients; {remedy}; then repeat the command", includes=[remedy]),
        )

    def has_logged_in() -> bool:
        nonlocal last_error
        if not helpers.is_running(containers, container):
            raise failure("the endpoint has ended", "remove the cause that its log names")
        done = helpers.run_in(containers, container, argv, variables)
        last_error = shortened(one_line(" ".join(done.err.split()).removeprefix("psql: error: ")))
        return not done.code

    try:
        wait_until(has_logged_in, deadline=_ROUTE_SECONDS, pause=0.2, waiting_for="a login")
    except DeadlineExceeded:
        # It needs no valid password or certificate, so it tells a refused login from a missing route.
        probe = (_program(cluster, "pg_isready"), "--timeout=5")
        readiness = helpers.run_in(containers, container, probe, variables | _UNVERIFIED).code
        raise failure(last_error, _remedy(cluster, readiness)) from None


def _remedy(cluster: Cluster, readiness: int) -> str:
    root = cluster.project.root
    if readiness == _ACCEPTING:
        return f"a server answers, but the login fails: correct what the error names, in {root}"
    if readiness == _REJECTING or not cluster.engine.observe().standbys:
        return f"the new cluster is not ready; see why: haop -C {root} status"
    return f"the endpoint has no server; unless its log names another cause, open the ports of: haop -C {root} doctor"


def _program(cluster: Cluster, name: str) -> str:
    """Return the path of a PostgreSQL program in the container.

    Not the wrapper in /usr/local/sbin, which would log in as haop if the program failed.
    """
    return f"/usr/lib/postgresql/{cluster.project.spec.postgres}/bin/{name}"
