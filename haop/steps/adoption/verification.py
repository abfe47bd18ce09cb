"""Verifies an adoption by connecting from the application's network.

It tries a throwaway node before anything stops, and the real one while the clients wait. The adoption is undone if a
session of the application's role has other settings afterwards.
"""

import json
import re
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import PurePosixPath

from haop.addons.endpoint import running
from haop.addons.endpoint.config import INNER_PORT, PrimaryEndpoint
from haop.application import database_service, override_text, trial_container
from haop.application.adoption_record import AdoptionRecord
from haop.clients.docker import helpers, libpq, temporary
from haop.clients.docker.containers import Containers
from haop.clients.docker.files import packed
from haop.clients.postgres.connection import Login
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded, HaopError
from haop.model.config.endpoint import PRIMARY_NAME
from haop.model.config.sections import OWN_PARAMETERS
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.service import Service
from haop.model.text import one_line, shortened
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

_ENDPOINT = PrimaryEndpoint.name
_ROOT = PurePosixPath("/")
_START_SECONDS, _ROUTE_SECONDS = 600.0, 15.0
_HOLD_SECONDS = 60  # then the endpoint admits all clients, even if haop has died
_REUSE_SECONDS = 120.0
_WITHOUT_WRAPPER = 'PATH="/usr/lib/postgresql/${PG_MAJOR:-}/bin:$PATH"; '  # Debian's wrapper in Perl starts slowly
# An exec for each attempt would slow the server's start down.
_AWAIT_SERVER = "for _ in $(seq 50); do pg_isready --quiet --host 127.0.0.1 && exit; sleep 0.05; done; exit 1"
_WRITE = "SELECT FROM txid_current();"  # a standby refuses it
# They follow from the node's paths, its certificate and the connection.
_NODE_SPECIFIC = re.compile(
    r"ssl.*|unix_socket_.*|tcp_.*|log_(directory|filename)|max_stack_depth|wal_log_hints|.*_type"
)


class VerificationFailed(HaopError):
    """A client cannot use the cluster, or gets other session settings than the old server gave it."""


@dataclass(frozen=True, slots=True)
class PsqlClient:
    """A container with psql on the application's network."""

    containers: Containers
    id: str
    address: str
    port: int  # of the endpoint

    def ask(self, host: str, login: Login, statement: str) -> str:
        """Run a statement in psql with libpq's defaults, and return the output. Raises `VerificationFailed`."""
        variables = {"PGHOST": host, "PGPORT": str(self.port), "PGUSER": login.user, "PGDATABASE": login.database}
        variables |= {"PGPASSWORD": login.password, "PGCONNECT_TIMEOUT": "5"}
        argv = ("sh", "-c", _WITHOUT_WRAPPER + 'exec psql -XAtqw -v ON_ERROR_STOP=1 -c "$0"', statement)
        done = helpers.run_in(self.containers, self.id, argv, variables)
        if done.code:
            reason = " ".join(done.err.split()).removeprefix("psql: error: ")
            raise VerificationFailed(f"{login.user} cannot use {host}: {shortened(one_line(reason))}")
        return done.out.strip()


class ClientContainer:
    """Starts the psql container at its first use, and keeps it for further checks until `close`."""

    def __init__(self, cluster: Cluster, record: AdoptionRecord) -> None:
        self._cluster = cluster
        self._override = record.override
        self._removal = ExitStack()
        self._client: PsqlClient | None = None
        self._usable_until = 0.0

    def get(self) -> PsqlClient:
        """Return a running psql container; a new one after a long step, because the container ends by itself."""
        spec, containers = self._cluster.project.spec, self._cluster.runtime.containers(_ENDPOINT)
        is_recent = SYSTEM_CLOCK.monotonic() < self._usable_until
        if self._client and is_recent and helpers.is_running(containers, self._client.id):
            return self._client
        self.close()
        network, port = spec.name, INNER_PORT
        if self._override:
            network, port = database_service.network(self._override), override_text.port(self._override.text)
        idle = helpers.idle(containers, node_image(spec), "adopt-client", network)
        container, address = self._removal.enter_context(idle)
        self._client = PsqlClient(containers, container, address, port)
        self._usable_until = SYSTEM_CLOCK.monotonic() + _REUSE_SECONDS
        return self._client

    def close(self) -> None:
        """Remove the psql container, if one was started."""
        self._client = None
        self._removal.close()


def rehearse(cluster: Cluster, record: AdoptionRecord, client: ClientContainer) -> None:
    """Start a node on throwaway data, and the real endpoint beside the old service, and connect through it.

    Call `remove_rehearsal` afterwards, also after an error.

    Raises:
        HaopError: with the cause.
    """
    spec, runtime, secrets = cluster.project.spec, cluster.runtime, cluster.secrets
    node, services = spec.nodes[1].name, cluster.services()
    containers = runtime.containers(node)
    with alongside(lambda: _start_throwaway_node(cluster, services[node]), client.get):  # initdb takes longest
        running.provide_service(cluster)
        if record.override:
            host = endpoint = _trial_endpoint_name(spec)
            trial_container.start(record.override, host, cluster.project.dot_haop)
        else:
            runtime.start(services[_ENDPOINT])
            host, endpoint = PRIMARY_NAME, containers.id(_ENDPOINT)
    psql_client, login = client.get(), Login(user=secrets.monitor_user, password=secrets.monitor_password)
    _await_answer(cluster, node, endpoint, lambda: psql_client.ask(host, login, _WRITE))


def _start_throwaway_node(cluster: Cluster, node: Service) -> None:
    """Mark the node's container and start it; again if the start has replaced it, as when its port is taken."""
    containers = cluster.runtime.containers(node.name)
    while True:
        marked = containers.id(node.name)
        containers.files.put(node.name, _ROOT, packed({PurePosixPath("haop-rehearsal"): ""}))
        cluster.runtime.start(node)
        if containers.exists(node.name) and containers.id(node.name) == marked:
            return
        cluster.runtime.stop(node.name)


def remove_rehearsal(cluster: Cluster, record: AdoptionRecord) -> None:
    """Remove the rehearsal's node and endpoint, if they exist. The node's data are in the container itself."""
    spec, containers = cluster.project.spec, cluster.runtime.containers(_ENDPOINT)
    with alongside(lambda: containers.remove(spec.nodes[1].name)):
        if record.override:
            temporary.remove(containers.client, _trial_endpoint_name(spec))
        else:
            containers.remove(_ENDPOINT)


def hold_clients(psql_client: PsqlClient) -> float:
    """Make the database's proxy admit only this psql client for a while, and return the end as a Unix time.

    Call it before the proxy's container starts.
    """
    deadline, containers = int(SYSTEM_CLOCK.now().timestamp()) + _HOLD_SECONDS, psql_client.containers
    containers.inspect(_ENDPOINT)
    containers.files.put(_ENDPOINT, _ROOT, packed({PurePosixPath("haop-admit"): f"{psql_client.address} {deadline}\n"}))
    return deadline


def admit_clients(cluster: Cluster) -> None:
    """Let the endpoint admit all clients again after `hold_clients`."""
    cluster.runtime.run_script(cluster.sidecar(_ENDPOINT), "admit")


def verify(cluster: Cluster, record: AdoptionRecord, psql_client: PsqlClient, before: Mapping[str, str | None]) -> None:
    """Connect as the application does, and compare the session's settings with those that the old server gave it.

    Raises:
        Failed: with the cause.
    """
    spec = cluster.project.spec
    host = record.override.service if record.override else PRIMARY_NAME
    login, statement = cluster.accounts.application, _WRITE + settings_query(spec)
    endpoint = psql_client.containers.id(_ENDPOINT)
    after = json.loads(_await_answer(cluster, "db1", endpoint, lambda: psql_client.ask(host, login, statement)))
    needed = {*re.findall(r"(?m)^([\w.]+) =", cluster.settings())} - spec.parameters.keys()
    needed.add("max_connections")  # raised by `rules.OWN_CONNECTIONS`
    if "cron.use_background_workers" in needed and "cron.max_running_jobs" not in spec.parameters:
        needed.add("cron.max_running_jobs")  # pg_cron has a lower default with background workers
    if differences := changed_settings(before, after, needed):
        raise VerificationFailed(f"the application would get other settings: {'; '.join(differences)}")


def settings_query(spec: ClusterSpec) -> str:
    """Return the query for a session's settings as JSON, including the custom ones that pg_settings leaves out."""
    custom = ",".join(name for name in spec.parameters if "." in name)  # letters, digits, dots and underscores
    return f"""SELECT pg_catalog.json_object_agg(name, setting) FROM (
        SELECT pg_catalog.lower(name) AS name, setting FROM pg_catalog.pg_settings WHERE context <> 'internal'
        UNION ALL SELECT name, pg_catalog.current_setting(name, true)
        FROM pg_catalog.unnest('{{{custom}}}'::text[]) AS name
    ) AS settings"""  # noqa: S608 - see above


def changed_settings(
    before: Mapping[str, str | None], after: Mapping[str, str | None], needed: Collection[str]
) -> list[str]:
    """Return the names of the settings that differ, except for those that replication and haop need.

    The values may be secret.

    >>> changed_settings({"timezone": "Asia/Tokyo", "port": "5433"}, {"timezone": "GMT", "port": "5432"}, ())
    ['timezone']
    """
    compared = (
        name for name in before if not (name in OWN_PARAMETERS or name in needed or _NODE_SPECIFIC.fullmatch(name))
    )
    return [name for name in compared if before[name] != after.get(name)]


def _trial_endpoint_name(spec: ClusterSpec) -> str:
    return f"{spec.name}-adopt-rehearsal"


def _await_answer(cluster: Cluster, node: str, endpoint: str, ask: Callable[[], str]) -> str:
    """Return the answer of `ask`, retried for some seconds after the node's start. Raises `VerificationFailed`."""
    containers, failures = cluster.runtime.containers(node), []

    def answer() -> tuple[str] | None:
        try:
            return (ask(),)
        except VerificationFailed as error:
            failures.append(error.message)
            return None

    def has_started() -> bool:
        found = containers.inspect(node)
        if not found or found["RestartCount"] or not found["State"]["Running"]:
            raise VerificationFailed(f"{node} does not start: {_last_lines(containers, containers.id(node))}")
        with suppress(HaopError):  # it is starting; the wait reports one that never answers
            containers.execute(node, *libpq.with_only((), ("sh", "-c", _WITHOUT_WRAPPER + _AWAIT_SERVER)))
            return True
        return False

    try:
        wait_until(has_started, deadline=_START_SECONDS, pause=0.05, waiting_for=f"{node} to start")
        return wait_until(answer, deadline=_ROUTE_SECONDS, pause=0.1, waiting_for="the endpoint")[0]
    except DeadlineExceeded as error:
        if not failures:
            raise VerificationFailed(error.message) from None
        raise VerificationFailed(
            f"{failures[-1]}; the endpoint's log has: {_last_lines(containers, endpoint)}"
        ) from None


def _last_lines(containers: Containers, container: str) -> str:
    return shortened(" / ".join(helpers.last_lines(containers, container)), 600) or "nothing"
