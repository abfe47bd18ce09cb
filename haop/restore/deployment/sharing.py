"""Refuses a return that would take the data of another stack back, too."""

from collections.abc import Iterator
from contextlib import closing

from haop.application import containers, logins
from haop.application.stack import Stack
from haop.backup.files.replacement import Surroundings
from haop.clients.docker import listing
from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster, sessions
from haop.errors import Refused
from haop.restore.deployment.files import FileReturn

_COMPOSE = "com.docker.compose"
_CLIENTS = "SELECT DISTINCT host(client_addr) FROM pg_stat_activity WHERE backend_type = 'client backend'"


def require_own_database(cluster: Cluster, stack: Stack) -> None:
    """Refuse if a container that the return would not stop uses the database."""
    if names := sorted({*_other_clients(cluster, stack)}):
        hint = (
            f"to keep every row: --keep-data; if their rows and password may go back too: docker stop "
            f"{' '.join(names)}; then repeat the command"
        )
        raise Refused(f"the database is also used by {', '.join(names)}, whose rows would go back too", hint=hint)


def require_own_files(returning: FileReturn, around: Surroundings) -> None:
    """Refuse if a container outside the stack can write to a mount that goes back, or reads files that change."""
    own = {listed["Names"][0][1:] for listed in around.stack.observe().image_users}
    for place in returning.places:
        if not (changes := returning.changes(place)) and returning.comparison.only_code:
            continue
        users = around.users(place, returning.comparison.manifest)  # That refuses a container that writes there.
        if changes and (others := sorted(users.others - own)):
            hint = f"stop it, and repeat the command: docker stop {' '.join(others)}"
            raise Refused(f"{place.described()} is also used by {', '.join(others)}", hint=hint)


def _other_clients(cluster: Cluster, stack: Stack) -> Iterator[str]:
    """Yield the running containers outside the stack that have a session, or whose variables name the database."""
    with sessions.on_primary(cluster) as session:
        addresses = {address for (address,) in session.execute(_CLIENTS)}
    docker = Docker()
    with closing(docker.client):
        own = {listed["Id"] for listed in listing.services_of(docker.client, stack.project.name)}
        running = listing.by_address(docker.client)
        servers = (listing.of_service(docker.client, stack.project.name, name) for name in stack.database_services)
        networks = {
            name: {server["Name"][1:], *(endpoint.get("Aliases") or ())}
            for _, server in listing.inspected(docker.client, filter(None, servers))
            for name, endpoint in server["NetworkSettings"]["Networks"].items()
        }
        connected = {running[address]["Id"] for address in addresses & running.keys()}
        others = {
            listed["Id"]: listed
            for listed in running.values()
            if listed["Id"] not in own and IDENTITY not in listed["Labels"]
            if listed["Id"] in connected or networks.keys() & listed["NetworkSettings"]["Networks"].keys()
        }
        for listed, details in listing.inspected(docker.client, others.values()):
            hosts = {host for name in listed["NetworkSettings"]["Networks"] for host in networks.get(name, ())}
            if (project := listed["Labels"].get(f"{_COMPOSE}.project")) and project != stack.project.name:
                # Its own project may have a service of the same name.
                hosts -= {entry["Labels"][f"{_COMPOSE}.service"] for entry in listing.of_stack(docker.client, project)}
            if listed["Id"] in connected or logins.names_host(containers.environment(details).values(), hosts):
                yield details["Name"][1:]
