"""Before a move stops writes: a login as the application, through a temporary container of the new endpoint."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from haop.cluster import Cluster
from haop.endpoint import running
from haop.errors import DeadlineExceeded, HaopError
from haop.model.service import Endpoint
from haop.model.text import one_line, shortened
from haop.system.progress import Progress
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.docker.containers import Containers

TO_STANDBY = {"HAOP_LEADS_TO": "standby"}  # the new cluster has no primary yet
_ROUTE_SECONDS = 30.0
_AUTHORITY = "/dev/shm/haop-secrets/ca.crt"  # noqa: S108 - in the endpoint's container


def run(cluster: Cluster, address: Endpoint, start: Callable[[str], None], progress: Progress) -> None:
    """Try the address that the application uses. `start` starts the container under the name that it is given.

    Raises:
        HaopError: with the cause; nothing has changed for clients.
    """
    from haop.docker import helpers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    containers, name = cluster.runtime.guests.local, f"{cluster.project.spec.name}-move-rehearsal"
    with progress.step(f"try {address.host} with the new cluster"):
        running.provide_service(cluster)
        running.provide_service(cluster, only_here=True)
        helpers.remove(containers, name)  # of a haop that was killed
        try:
            start(name)
            for mode in ("verify-full", *(() if cluster.project.spec.require_tls else ("disable",))):
                _await_login(cluster, containers, name, address, mode)
        finally:
            helpers.remove(containers, name)


def _await_login(cluster: Cluster, containers: "Containers", container: str, address: Endpoint, mode: str) -> None:
    from haop.docker import helpers  # noqa: PLC0415 - see above

    login, errors = cluster.accounts.application, [""]
    variables = {"PGHOST": address.host, "PGHOSTADDR": "127.0.0.1", "PGPORT": str(address.port), "PGUSER": login.user}
    variables |= {"PGDATABASE": login.database, "PGPASSWORD": login.password, "PGCONNECT_TIMEOUT": "5"}
    variables |= {"PGSSLMODE": mode, "PGSSLROOTCERT": _AUTHORITY}
    # Not the wrapper in /usr/local/sbin, which would log in as haop if this failed.
    argv = (f"/usr/lib/postgresql/{cluster.project.spec.postgres}/bin/psql", "-XAtqw", "-c", "SELECT")

    def has_logged_in() -> bool:
        done = helpers.run_in(containers, container, argv, variables)
        errors.append(shortened(one_line(" ".join(done.err.split()).removeprefix("psql: error: "))))
        return not done.code

    try:
        wait_until(has_logged_in, deadline=_ROUTE_SECONDS, pause=0.2, waiting_for="a login")
    except DeadlineExceeded:
        log = " / ".join(helpers.last_lines(containers, container)) or "nothing"
        raise HaopError(
            f"{login.user} cannot use the new cluster through {address.host}: {errors[-1]}; its log has: {log}",
            hint=f"nothing has changed for clients; open the ports that this prints: haop -C {cluster.project.root} "
            "doctor; then repeat the command",
        ) from None
