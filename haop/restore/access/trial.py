"""Logs in to the restored database with the role and the password that the application's containers have."""

import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from haop.application.docker_record import Details
from haop.clients.docker import helpers, temporary
from haop.clients.docker.engine import translate_errors
from haop.clients.postgres import roles
from haop.clients.postgres.connection import Login, connected
from haop.core.cluster import Cluster, sessions
from haop.errors import HaopError
from haop.model.config.container import NODE
from haop.model.config.spec import node_image
from haop.model.service import Endpoint
from haop.model.text import one_line
from haop.restore.access import clients
from haop.restore.access.clients import Clients
from haop.restore.access.state import Access
from haop.restore.outcome import Remark, Verdict
from haop.system.progress import Progress

_SECONDS = "30"


def of_application(cluster: Cluster, progress: Progress) -> Iterator[Remark]:
    """Try each login of the application, and yield a remark for each one that fails."""
    spec, found = cluster.project.spec, clients.find(cluster)
    if not (found.values and (primary := cluster.engine.observe().primary)):
        return
    with sessions.with_login(cluster, cluster.accounts.admin) as session:
        verifiers = {name: role.verifier for name, role in Access.read(session).roles.items()}
        databases = [name for (name,) in session.execute("SELECT datname::text FROM pg_database")]
        ((port,),) = session.execute("SHOW port").fetchall()
    logins = [*logins_to_try(found, verifiers, databases, Login(user=spec.owner, password="", database=spec.database))]
    if found.containers and not logins:
        yield Remark(Verdict.NOTE, "haop has not tried the application's login: its containers show no password")
    for service, login in logins:
        with progress.step(one_line(f"verify: log in as {login.user}, with the password of {service}")):
            if spec.container:
                problem = _refusal_in_network(cluster, found.containers.get(service), port, login)
            else:
                problem = _refusal_at(primary.endpoint, replace(login, ca=cluster.accounts.admin.ca))
        if problem:
            message = f"{service} cannot log in to {login.database} as {login.user}: {problem}"
            yield Remark(Verdict.MISSING, message, _remedy(login, verifiers.get(login.user)))


def logins_to_try(
    found: Clients, verifiers: Mapping[str, str], databases: Collection[str], owner: Login
) -> Iterator[tuple[str, Login]]:
    """Yield each service with its login. If none names a role, any value that is the owner's password will do. Pure."""

    def accepts(role: str, password: str) -> bool:
        return roles.password_matches(verifiers.get(role, ""), role, password)

    has_any = False
    for credentials in found.credentials:
        pairs = [(role, password) for role in credentials.roles for password in credentials.passwords]
        # A service that only depends on the database may have the password of another server.
        if pairs := [pair for pair in pairs if accepts(*pair)] or (pairs if credentials.names_host else []):
            (role, password), has_any = pairs[0], True
            # Without a name, libpq takes the role's. A URL may name a database that the restore has taken away.
            names = (name for name in (*credentials.databases, role) if name in databases)
            named = credentials.databases[0] if credentials.is_url and credentials.databases else next(names, None)
            yield credentials.service, Login(user=role, password=password, database=named or owner.database)
    if not has_any and (known := next((value for value in found.values if accepts(owner.user, value.value)), None)):
        yield known.service, replace(owner, password=known.value)


def _refusal_at(endpoint: Endpoint, login: Login) -> str | None:
    try:
        with connected(endpoint, login):
            return None
    except HaopError as error:
        return error.message


def _refusal_in_network(cluster: Cluster, client: Details | None, port: str, login: Login) -> str | None:
    """Return why a protected container refuses a login. Its rules may depend on the address, so that is the client's.

    A client that does not run has no address; the login then comes from its network.
    """
    containers = cluster.runtime.containers(NODE)
    if not (server := containers.inspect(NODE)):
        raise HaopError(f"{cluster.project.spec.container} does not exist")
    addresses = {name: network["IPAddress"] for name, network in server["NetworkSettings"]["Networks"].items()}
    shared = [name for name in (client["NetworkSettings"]["Networks"] if client else ()) if name in addresses]
    network = next(iter((*shared, *addresses)), f"container:{server['Id']}")
    variables = {"PGHOST": addresses.get(network) or "127.0.0.1", "PGPORT": port, "PGCONNECT_TIMEOUT": "10"}
    variables |= {"PGUSER": login.user, "PGPASSWORD": login.password, "PGDATABASE": login.database}
    if client and shared and client["State"]["Status"] == "running":
        network = f"container:{client['Id']}"
    host = {"network_mode": network, "cap_drop": ["ALL"], "auto_remove": True}
    with translate_errors(f"start a container on the network {network}"):
        # It ends by itself, also if haop is killed. The password is given only to psql, where Docker does not show it.
        sleeper = temporary.create(containers.client, node_image(cluster.project.spec), ("sleep", _SECONDS), host)
        try:
            containers.client.start(sleeper)
            done = helpers.run_in(containers, sleeper, ("psql", "-XAtqw", "-c", "SELECT"), variables)
        finally:
            temporary.remove(containers.client, sleeper)
    if not done.code:
        return None
    return one_line(done.err.strip().partition("\n")[0].rpartition("FATAL:")[2].strip()) or "no answer"


def _remedy(login: Login, verifier: str | None) -> str:
    name = '"{}"'.format(login.user.replace('"', '""'))
    if verifier is None:
        return f"the role {name} does not exist; restore to a later time, or create it in: haop psql --superuser"
    if not roles.password_matches(verifier, login.user, login.password):
        command = shlex.quote(f"\\password {name}")
        return f"correct the password in the container, or give it to the role: haop psql --superuser -c {command}"
    return "its password is right; correct the rule of pg_hba.conf or the right that this names, and reload the server"
