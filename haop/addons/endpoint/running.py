"""The endpoints that run, wherever that is, and the commands of their script."""

import logging
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from haop.addons.endpoint.config import PrimaryEndpoint, ReplicaEndpoint, to_primary
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.service import State

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Running:
    """A running endpoint, with a function that runs a command of its script."""

    name: str
    run: Callable[..., str]  # a command of its script; raises HaopError
    place: str | None = None  # over hosts, for a service of the application: the machine on which it runs


def find(cluster: Cluster, *, for_reads: bool = False) -> list[Running]:
    """Return the running endpoints that lead to the primary; with `for_reads`, the one for standbys, too."""
    spec = cluster.project.spec
    names = [*to_primary(spec)]
    if for_reads and ReplicaEndpoint.name in spec.sidecars:
        names.append(ReplicaEndpoint.name)
    running = (name for name in names if cluster.runtime.state(name).state is State.RUNNING)
    found = [Running(name, partial(_run_script, cluster, name)) for name in running]
    if endpoint := spec.application.hosts_endpoint:
        scripts = cluster.runtime.adopted_endpoints.scripts(cluster.sidecar(endpoint.name))
        found += [Running(endpoint.name, run, machine) for machine, run in scripts.items()]
    return found


def machines_with_stopped_service(cluster: Cluster) -> list[str]:
    """Return the machines of a cluster over hosts on which the adopted service exists, and does not run."""
    return [machine for machine, is_running in cluster.runtime.adopted_endpoints.states().items() if not is_running]


def provide_service(cluster: Cluster, *, only_here: bool = False) -> None:
    """Fill the adopted service's volume with HAProxy, scripts and secrets.

    With `only_here`, not on other machines. On one machine apply.sh does the most.
    """
    application = cluster.project.spec.application
    if endpoint := application.hosts_endpoint:
        cluster.runtime.adopted_endpoints.provide(cluster.sidecar(endpoint.name), only_here=only_here)
    for name in application.sidecars:
        from haop.clients.docker import haproxy_volume  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        containers, volume = cluster.runtime.containers(name), application.endpoint_volume
        if not haproxy_volume.is_mounted_filled(containers, volume, name):
            haproxy_volume.fill(containers, volume, str(cluster.sidecar(name).image))


def has_service_files(cluster: Cluster) -> bool:
    """Return whether the adopted service's volume is filled on this machine. HAProxy comes last."""
    from haop.clients.docker import haproxy_volume  # noqa: PLC0415 - see above

    spec, runtime = cluster.project.spec, cluster.runtime
    containers = runtime.adopted_endpoints.local if spec.hosts else runtime.containers(PrimaryEndpoint.name)
    return haproxy_volume.is_filled(containers, spec.application.endpoint_volume)


def on_each[T](endpoints: Sequence[Running], act: Callable[[Running], T]) -> list[T]:
    """Call `act` for all endpoints in parallel, and return the results in order."""
    with ThreadPoolExecutor(len(endpoints) or 1, thread_name_prefix="endpoint") as pool:
        return [*pool.map(act, endpoints)]


def tell(cluster: Cluster, *arguments: str, for_reads: bool = False) -> None:
    """Run a command of the endpoint's script in each running endpoint. A failure only costs its clients an error."""

    def run(endpoint: Running) -> None:
        try:
            endpoint.run(*arguments)
        except HaopError as error:
            _LOG.debug("%s %s: %s", endpoint.name, arguments[0], error.message)

    try:
        on_each(find(cluster, for_reads=for_reads), run)
    except HaopError as error:
        _LOG.debug("%s: %s", arguments[0], error.message)


def _run_script(cluster: Cluster, name: str, *arguments: str) -> str:
    return cluster.runtime.run_script(cluster.sidecar(name), *arguments)
