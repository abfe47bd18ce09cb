"""The endpoints that run, wherever that is, and the commands of their script."""

import logging
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from haop.cluster import Cluster
from haop.endpoint.config import PrimaryEndpoint, ReplicaEndpoint, to_primary
from haop.errors import HaopError
from haop.model.service import State

if TYPE_CHECKING:
    from haop.runtimes.hosts.guests import Guests

_LOG = logging.getLogger(__name__)
_FORMER_IMAGE = "haproxy:"  # over hosts, an earlier release's endpoint has no script until `haop up` replaces it

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Running:
    """One endpoint."""

    name: str
    run: Callable[..., str]  # a command of its script; raises HaopError
    place: str | None = None  # over hosts, for a service of the application: the machine on which it runs


def find(cluster: Cluster, *, for_reads: bool = False) -> list[Running]:
    """Those that lead to the primary; with `for_reads`, the one for standbys, too."""
    spec, runtime = cluster.project.spec, cluster.runtime
    names = [*to_primary(spec), *({ReplicaEndpoint.name} & spec.sidecars.keys() if for_reads else ())]

    def run(name: str, *arguments: str) -> str:
        return runtime.run_script(cluster.sidecar(name), *arguments)

    states = {name: runtime.state(name) for name in names}
    return [
        Running(name, partial(run, name))
        for name, found in states.items()
        if found.state is State.RUNNING and not (found.image or "").startswith(_FORMER_IMAGE)
    ] + _guests(cluster)


def _guests(cluster: Cluster) -> list[Running]:
    if not cluster.project.spec.application.hosts_endpoint:
        return []
    service = cluster.sidecar(PrimaryEndpoint.name)
    return [Running(service.name, run, place) for place, run in guests(cluster).scripts(service).items()]


def stopped_guests(cluster: Cluster) -> list[str]:
    """Over hosts: the machines on which the application's service exists, and does not run."""
    states = guests(cluster).states() if cluster.project.spec.application.hosts_endpoint else {}
    return [place for place, is_running in states.items() if not is_running]


def provide_service(cluster: Cluster, *, only_here: bool = False) -> None:
    """Over hosts: write the files of the application's service; see `Guests.provide`."""
    if guest := cluster.project.spec.application.hosts_endpoint:
        guests(cluster).provide(cluster.sidecar(guest.name), only_here=only_here)


def guests(cluster: Cluster) -> "Guests":
    from haop.runtimes.hosts.runtime import HostsRuntime  # noqa: PLC0415 - slow, and only needed over hosts

    assert isinstance(cluster.runtime, HostsRuntime)
    return cluster.runtime.guests


def on_each(endpoints: Sequence[Running], act: Callable[[Running], T]) -> list[T]:
    """Act on all at once."""
    with ThreadPoolExecutor(len(endpoints) or 1, thread_name_prefix="endpoint") as pool:
        return [*pool.map(act, endpoints)]


def tell(cluster: Cluster, *arguments: str, for_reads: bool = False) -> None:
    """Run a command in each. A failure only costs its clients an error."""

    def run(endpoint: Running) -> None:
        try:
            endpoint.run(*arguments)
        except HaopError as error:
            _LOG.debug("%s %s: %s", endpoint.name, arguments[0], error.message)

    try:
        on_each(find(cluster, for_reads=for_reads), run)
    except HaopError as error:
        _LOG.debug("%s: %s", arguments[0], error.message)
