"""Check that the application can write, and that haop's roles can connect: a healthy server may refuse both."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from haop.cluster import Cluster
from haop.model.finding import Finding, Severity
from haop.model.service import Endpoint, State
from haop.model.status import ClusterStatus
from haop.pooler import control
from haop.pooler.config import Pooler, poolers
from haop.postgres import roles
from haop.postgres.connection import BoundedConnection, connected
from haop.postgres.errors import Unanswered
from haop.postgres.roles import READER

# Findings that mean an outage for the application; and all errors of this module.
LOCKED_OUT = frozenset({"application-refused", "application-read-only"})
CODES = LOCKED_OUT | {"role-hindered", "pooler-refused"}


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """From connections to the primary, also with the application's role. None is a reason for a failover."""
    if primary := status.primary:
        yield from _application(cluster, primary.name)
        yield from through_pooler(cluster, primary.name)
        yield from _roles(cluster, primary.name)


def free(cluster: Cluster, link: BoundedConnection) -> tuple[str, ...]:
    """Remove limits from haop's roles; limits on the application's role stay: an operator may have set them."""
    return roles.free(link, cluster.secrets.replication_user, _own(cluster))


def _own(cluster: Cluster) -> tuple[str, ...]:
    return "postgres", cluster.secrets.rewind_user, cluster.secrets.monitor_user, READER


def _application(cluster: Cluster, primary: str) -> Iterator[Finding]:
    spec = cluster.project.spec
    try:
        read_only = roles.is_read_only(cluster.runtime.endpoint(primary), cluster.accounts.application)
    except Unanswered as error:
        yield Finding(
            code="application-refused",
            severity=Severity.ERROR,
            message=f"{spec.owner} cannot connect to {spec.database} on the primary {primary}: {error.message}",
            hint="apply the password in .env: haop up; limits of the role: \\du, \\drds, \\l in haop psql --superuser",
        )
        return
    if read_only:
        yield Finding(
            code="application-read-only",
            severity=Severity.ERROR,
            message=f"{spec.owner} cannot write to {spec.database}: default_transaction_read_only is on for it",
            hint=f"ALTER DATABASE {spec.database} or ALTER ROLE {spec.owner} RESET default_transaction_read_only",
        )


def through_pooler(cluster: Cluster, primary: str) -> Iterator[Finding]:
    """PgBouncer may run and be paused, refuse the application, or have lost the primary."""
    spec = cluster.project.spec
    if not poolers(spec.sidecars):
        return
    with suppress(Unanswered):  # a finding of its own
        if control.is_superuser(cluster.runtime.endpoint(primary), cluster.accounts.admin, spec.owner):
            yield Finding(
                code="pooler-superuser",
                severity=Severity.INFO,
                message=f"{spec.owner} cannot use the pooler: it is a superuser",
                hint="connect to the endpoint (haop dsn --route endpoint) or to the nodes (haop dsn)",
            )
            return
    if not isinstance(pooler := spec.sidecars.get(Pooler.name), Pooler):
        return  # over several hosts each listens on its own loopback interface
    if cluster.runtime.state(Pooler.name).state is not State.RUNNING:
        return  # a finding of its own
    try:
        if not roles.is_read_only(
            Endpoint("127.0.0.1", pooler.port), replace(cluster.accounts.application, pooled=True)
        ):
            return
        why = "it leads to a standby"
    except Unanswered as error:
        why = error.message
    yield Finding(
        code="pooler-refused",
        severity=Severity.ERROR,
        node=Pooler.name,
        message=f"the application cannot write through the pooler: {why}",
        hint=f"create what it needs: haop up; see why: haop logs --node {Pooler.name}",
    )


def _roles(cluster: Cluster, primary: str) -> Iterator[Finding]:
    try:
        with connected(cluster.runtime.endpoint(primary), cluster.accounts.admin) as link:
            limited = roles.hindrances(link, cluster.secrets.replication_user, _own(cluster))
    except Unanswered:
        return  # it answered a moment ago: the next observation reports it
    for each in limited:
        yield Finding(
            code="role-hindered",
            severity=Severity.ERROR,
            message=f"haop's role {each.role} has {', '.join(each.limits)}: its next connection may be refused",
            hint="remove these limits: haop up",
        )
