"""Monitoring's hooks for `haop up` and `haop status`."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any

from haop.clients.postgres import roles
from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.state.records.runtimes import METRICS_FOLDER
from haop.errors import ConnectionFailed, DeadlineExceeded
from haop.model.authentication import EXPORTER, derived_password
from haop.model.config.sections import EXAMPLES, NOTIFY_URLS
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.status import ClusterStatus
from haop.monitoring import planned_stop, stored
from haop.monitoring.config import Monitoring, Notify, service_name
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_START_SECONDS = 20.0


class MonitoringFeature(Feature):
    on_follower = True

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Stop an orphaned notifier: without metrics it would send an alert."""
        for name in {Monitoring.name, Notify.name} & {*orphans}:  # the engine removes its standbys
            cluster.runtime.stop(name)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Create the role of postgres_exporter if `[monitoring]` runs it; else drop the role, if haop can connect.

        Raises:
            ConnectionFailed: the server does not answer.
        """
        planned_stop.end(_shared_folder(cluster))
        monitoring = cluster.project.spec.sidecars.get(Monitoring.name)
        wanted = isinstance(monitoring, Monitoring) and monitoring.exporter
        primary = cluster.engine.observe().primary
        with nullcontext() if wanted else suppress(ConnectionFailed):
            if primary:
                with cluster.accounts.sessions.borrowed(primary.endpoint, cluster.accounts.admin) as link:
                    link.execute("SET synchronous_commit = local")
                    link.execute(query("monitoring/exporter" if wanted else "monitoring/exporter_gone"))
                    if wanted:
                        password = derived_password(cluster.secrets.admin_password, EXPORTER)
                        roles.ensure_passwords(link, {EXPORTER: password})

    def stop(self, cluster: Cluster) -> bool:
        """Tell the notifier's container, which keeps running, that the guard has just been stopped on purpose."""
        if cluster.deployment.has_guard and service_name(cluster.project.spec):
            planned_stop.begin(_shared_folder(cluster))
        return False

    def warnings(self, cluster: Cluster) -> Iterator[Finding]:
        """Wait until a notifier that has just been started has read its addresses."""
        spec = cluster.project.spec
        if (spec.notify or service_name(spec)) and not obstacle(cluster):
            with suppress(DeadlineExceeded):  # then a finding says that it does not run
                state = wait_until(
                    lambda: stored.current_state(cluster),
                    deadline=_START_SECONDS,
                    pause=0.2,
                    waiting_for="the notifier",
                )
                yield from _unreachable(state)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Whether the notifications that haop.toml asks for can be sent."""
        spec = cluster.project.spec
        if found := obstacle(cluster):
            yield Finding(code="nobody-told", severity=Severity.INFO, message=found[0], hint=found[1])
        elif spec.notify or service_name(spec):
            yield from _unreachable(stored.current_state(cluster))


FEATURE = MonitoringFeature()


def _shared_folder(cluster: Cluster) -> Path:
    return METRICS_FOLDER.path(cluster.project)


def obstacle(cluster: Cluster) -> tuple[str, str] | None:
    """Why the notifier that haop.toml asks for cannot even begin, and what to do."""
    spec, urls = cluster.project.spec, cluster.secrets.values.get(NOTIFY_URLS, "").split()
    if (spec.notify or service_name(spec)) and not urls:
        return f"no notification address: set {NOTIFY_URLS} in .env", EXAMPLES
    return None


def _unreachable(state: Mapping[str, Any]) -> Iterator[Finding]:
    if problems := state.get("problems"):
        whom = "not everybody gets a notification" if state["can_alert"] else "no notification is sent"
        yield Finding(
            code="nobody-told",
            severity=Severity.INFO,
            message=f"{whom}: {NOTIFY_URLS}: {'; '.join(problems)}",
            hint=Hint(f"correct it in .env, then: haop up; haop notify test; {EXAMPLES}", "up"),
        )
