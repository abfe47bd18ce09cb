"""The endpoint's hooks in commands, and its supervision by the guard.

The endpoint finds the primary by itself; the hooks only spare its clients errors.
"""

import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from haop.addons.endpoint import findings, network, running
from haop.addons.endpoint.config import PrimaryEndpoint, ReplicaEndpoint, to_primary
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.cluster.routes import Route
from haop.core.engines.base import EventCallback, Promotion
from haop.core.runtimes.local.processes import port_holder
from haop.errors import DeadlineExceeded, Refused
from haop.model.config.endpoint import LOOPBACK
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.service import Endpoint, State
from haop.model.status import ClusterStatus
from haop.system.alongside import alongside
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_HOLD_SECONDS = 10  # then clients resume, even if haop has died
_READY_SECONDS = 10.0

_PROBE_SECONDS, _MAX_BACKOFF_SECONDS = 1.0, 60.0
_STOPPED_BY_HAND = "exit code 0"


class EndpointFeature(Feature):
    runs_scripts = True

    def before_up(self, cluster: Cluster) -> None:
        """Check that a local endpoint process can start. For containers, the runtime checks that.

        Raises:
            Refused: HAProxy is not installed, or a port is in use.
        """
        spec = cluster.project.spec
        if not spec.endpoint or spec.deployment.in_containers:
            return
        if not (shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin")):
            hint = "install it (Debian: apt-get install haproxy), or remove [endpoint] from haop.toml"
            raise Refused("[endpoint] needs haproxy, which is not installed", hint=hint)
        for name in (PrimaryEndpoint.name, ReplicaEndpoint.name):
            port = spec.sidecars[name].port
            if cluster.runtime.state(name).state is State.ABSENT and (holder := port_holder(port)):
                hint = "stop it, or set another port under [endpoint] in haop.toml"
                raise Refused(f"port {port} of {name} is in use by {holder}", hint=hint)

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        running.provide_service(cluster)
        network.renew(cluster)

    def beside_recovery(self, cluster: Cluster) -> None:
        running.provide_service(cluster)

    def before_clones(self, cluster: Cluster, progress: Progress) -> None:
        _accept_older_timeline(cluster)

    def after_join(self, cluster: Cluster, start: Path) -> None:
        running.provide_service(cluster, only_here=True)
        network.join(cluster)

    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        network.reclaim(cluster)
        return cluster

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Wait until the endpoint leads to the primary, also on an older timeline after a reinstatement."""
        if not (endpoints := running.find(cluster)):
            return
        # After the deadline `haop status` says why.
        with alongside(lambda: _accept_older_timeline(cluster)), suppress(DeadlineExceeded):
            wait_until(
                lambda: not any(running.on_each(endpoints, findings.problem)),
                deadline=_READY_SECONDS,
                pause=0.1,
                waiting_for="the endpoint",
            )

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        return findings.findings(cluster, status)

    def routes(self, cluster: Cluster) -> Iterator[Route]:
        """Yield the endpoint addresses at which the application writes.

        Over several hosts each host has its own, which may listen only on its loopback interface.
        """
        spec, name = cluster.project.spec, PrimaryEndpoint.name
        if not (endpoint := spec.endpoint):
            return
        failure = Finding(
            code="endpoint-refused",
            severity=Severity.ERROR,
            node=name,
            message="the application cannot write through the endpoint",
            hint=Hint("repair it: haop up; see why: haop logs", "up"),
        )
        if spec.hosts:
            for each in to_primary(spec):
                if cluster.runtime.state(each).state is not State.UNKNOWN:
                    yield Route(
                        address=Endpoint(LOOPBACK, endpoint.port), failure=replace(failure, node=each), inside=each
                    )
            if spec.application.hosts_endpoint:
                for containers in cluster.runtime.adopted_endpoints.running().values():
                    yield Route(address=Endpoint(LOOPBACK, 0), failure=failure, inside=name, engine=containers)
        elif spec.deployment.in_containers and (
            spec.application.shares_machine or not endpoint.port or endpoint.listen != LOOPBACK
        ):
            yield Route(address=Endpoint(LOOPBACK, 0), failure=failure, inside=name)
        else:
            yield Route(address=Endpoint(LOOPBACK, endpoint.port), failure=failure)

    def stop(self, cluster: Cluster) -> bool:
        """Tell the adopted service that the cluster is being stopped, so that it does not wait for the guard."""
        if cluster.project.spec.application.shares_machine:
            running.tell(cluster, "stopped", "the cluster is being stopped")
        return False

    def forget_timelines(self, cluster: Cluster) -> None:
        _accept_older_timeline(cluster)

    def after_failover(self, cluster: Cluster, promotion: Promotion) -> None:
        if promotion.reinstated:
            _accept_older_timeline(cluster)

    @contextmanager
    def around_planned_stop(
        self, cluster: Cluster, note: EventCallback, *, force: bool, cancellable: bool
    ) -> Iterator[EventCallback]:
        """Hold new connections during a planned stop: a primary that is shutting down would refuse them."""

        def on_event(event: str, node: str) -> None:
            if event == "stopping":
                running.tell(cluster, "hold", str(_HOLD_SECONDS))
            note(event, node)

        try:
            yield on_event
        except BaseException:  # the primary may not have been stopped
            running.tell(cluster, "resume")
            raise


FEATURE = EndpointFeature()


def _accept_older_timeline(cluster: Cluster) -> None:
    """Let the endpoints accept a primary on an older timeline. Call only if there is just one primary."""
    if not cluster.project.spec.hosts:  # there they follow the leader key
        running.tell(cluster, "forget", for_reads=True)


class EndpointSupervisor:
    """Detects dead endpoints for the guard, with exponential backoff."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        sidecars = cluster.project.spec.sidecars
        self._due = {name: 0.0 for name, sidecar in sidecars.items() if isinstance(sidecar, PrimaryEndpoint)}
        self._backoff = dict.fromkeys(self._due, _PROBE_SECONDS)  # doubles while an endpoint keeps dying
        self.names = tuple(self._due)

    def due_for_restart(self, now: float) -> Iterator[str]:
        """Yield the endpoints that are due for a restart."""
        for name in [name for name, due in self._due.items() if due <= now]:
            self._due[name] = now + _PROBE_SECONDS
            if not self._cluster.runtime.still_runs(name) and self.exit_reason(name):
                self._due[name] = now + self._backoff[name]
                self._backoff[name] = min(2 * self._backoff[name], _MAX_BACKOFF_SECONDS)
                yield name
            else:
                self._backoff[name] = _PROBE_SECONDS

    def exit_reason(self, name: str) -> str | None:
        """Return how the endpoint exited; None if it runs, or an operator stopped or removed its container."""
        found = self._cluster.runtime.state(name)
        if found.state in {State.RUNNING, State.PAUSED}:
            return None
        if not self._cluster.deployment.in_containers:
            return "its process ended"
        return found.remark if found.remark != _STOPPED_BY_HAND else None
