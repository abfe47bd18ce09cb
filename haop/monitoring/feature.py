"""Monitoring's hooks for `haop up` and `haop status`."""

from collections.abc import Iterator, Sequence
from contextlib import nullcontext, suppress
from importlib.util import find_spec

from haop.cluster import Cluster
from haop.cluster.feature import Feature
from haop.errors import ConnectionFailed
from haop.model.authentication import EXPORTER, derived_password
from haop.model.config.sections import EXAMPLES, NOTIFY_URLS
from haop.model.finding import Finding, Severity
from haop.model.status import ClusterStatus
from haop.monitoring.config import INSTALL_APPRISE, PROGRAM, STATE_FILE, Monitoring, Notify, service_name
from haop.postgres import roles
from haop.postgres.connection import connected, query
from haop.system.progress import Progress


class MonitoringFeature(Feature):
    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Stop an orphaned notifier: without metrics it would send an alert."""
        for name in {Monitoring.name, Notify.name} & {*orphans}:
            cluster.runtime.stop(name)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Create the role of postgres_exporter if `[monitoring]` runs it; else drop the role, if haop can connect.

        Raises:
            ConnectionFailed: the server does not answer.
        """
        monitoring = cluster.project.spec.sidecars.get(Monitoring.name)
        wanted = isinstance(monitoring, Monitoring) and monitoring.exporter
        primary = cluster.engine.observe().primary
        with nullcontext() if wanted else suppress(ConnectionFailed):
            if primary:
                with connected(primary.endpoint, cluster.accounts.admin) as link:
                    link.execute("SET synchronous_commit = local")
                    link.execute(query("monitoring/exporter" if wanted else "monitoring/exporter_gone"))
                    if wanted:
                        password = derived_password(cluster.secrets.postgres_password, EXPORTER)
                        roles.ensure_passwords(link, {EXPORTER: password})

    def after_deletion(self, cluster: Cluster) -> None:
        """The open problems were those of the deleted data."""
        (cluster.project.state / "guard" / STATE_FILE).unlink(missing_ok=True)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Whether the notifications that haop.toml asks for can be sent."""
        spec, urls = cluster.project.spec, cluster.secrets.values.get(NOTIFY_URLS, "").split()
        needs_apprise = spec.notify and not service_name(spec) and not all(url.startswith(PROGRAM) for url in urls)
        if (spec.notify or service_name(spec)) and not urls:
            message, hint = f"no notification address: set {NOTIFY_URLS} in .env", EXAMPLES
        elif needs_apprise and not find_spec("apprise"):
            message, hint = "no notification is sent: Apprise is not installed", INSTALL_APPRISE
        else:
            return
        yield Finding(code="nobody-told", severity=Severity.INFO, message=message, hint=hint)


FEATURE = MonitoringFeature()
