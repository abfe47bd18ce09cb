"""Monitoring's hooks for `haop up` and `haop status`."""

from collections.abc import Sequence
from contextlib import nullcontext, suppress

from haop.cluster import Cluster
from haop.cluster.feature import Feature
from haop.errors import ConnectionFailed
from haop.model.authentication import EXPORTER, derived_password
from haop.model.config.sections import EXAMPLES, NOTIFY_URLS
from haop.model.finding import Finding, Severity
from haop.model.status import ClusterStatus
from haop.monitoring.config import Monitoring
from haop.postgres import roles
from haop.postgres.connection import connected, query
from haop.system.progress import Progress


class MonitoringFeature(Feature):
    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Stop an orphaned Prometheus: without metrics it would fire alerts."""
        if Monitoring.name in orphans:
            cluster.runtime.stop(Monitoring.name)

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

    def findings(self, cluster: Cluster, status: ClusterStatus) -> tuple[Finding, ...]:
        """A finding if haop.toml enables notifications but .env has no address."""
        spec = cluster.project.spec
        if not (spec.notify or Monitoring.name in spec.sidecars) or cluster.secrets.values.get(NOTIFY_URLS, "").split():
            return ()
        return (
            Finding(
                code="nobody-told",
                severity=Severity.INFO,
                message=f"no notification address: set {NOTIFY_URLS} in .env",
                hint=EXAMPLES,
            ),
        )


FEATURE = MonitoringFeature()
