"""The role of postgres_exporter, which `[monitoring]` runs for the dashboards that people have."""

from contextlib import nullcontext, suppress

from haop.cluster import Cluster
from haop.errors import ConnectionFailed
from haop.model.authentication import EXPORTER, derived_password
from haop.monitoring.config import Monitoring
from haop.postgres import roles
from haop.postgres.connection import connected
from haop.postgres.queries import query


def prepare(cluster: Cluster) -> None:
    """Create it on the primary if it is wanted, and set its password; else remove it, if the server lets haop in.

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
                link.execute(query("exporter" if wanted else "exporter_gone"))
                if wanted:
                    password = derived_password(cluster.secrets.postgres_password, EXPORTER)
                    roles.ensure_passwords(link, {EXPORTER: password})
