"""Check that the application can write, and that haop's roles can connect: a healthy server may refuse both."""

from collections.abc import Iterator

from haop.cluster import Cluster, unmanaged_hints
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up, superuser_sql
from haop.model.status import ClusterStatus
from haop.postgres import roles
from haop.postgres.connection import Unanswered
from haop.project import retired_passwords

# Findings that mean an outage for the application; all finding codes of this module.
OUTAGE_CODES = frozenset({"application-refused", "application-read-only"})
CODES = OUTAGE_CODES | {"role-hindered"}


def findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield findings from test connections to the primary, as the application's role and as haop's roles.

    None justifies a failover.
    """
    if primary := status.primary:
        yield from _application_findings(cluster, primary.name)
        yield from _role_findings(cluster, primary.name)


def refusal_hint(cluster: Cluster) -> str:
    """Return what to do if the primary refuses the application's role."""
    spec = cluster.project.spec
    if not cluster.deployment.manages_nodes:
        return unmanaged_hints.RENAMED
    if retired_passwords.read(cluster.project).get(spec.owner) == cluster.accounts.application.password:
        files = "your application's files and haop's .env" if spec.application.service else ".env"
        restart = "docker compose up --detach" if spec.application.shares_machine else "restart the application"
        return Hint(
            f"this machine has only a password that was retired on the other one: write the present one, or a new "
            f"one, into {files} (DATABASE_PASSWORD); then: haop up; {restart}",
            "up",
        )
    if spec.application.hosts_endpoint and spec.application.service:  # haop neither sets nor looks for its password
        return Hint(
            "if the application has a new password, write it into haop's .env as DATABASE_PASSWORD; then: haop up", "up"
        )
    return Hint(
        "apply the password in .env: haop up; limits of the role: \\du, \\drds, \\l in haop psql --superuser", "up"
    )


def _application_findings(cluster: Cluster, primary: str) -> Iterator[Finding]:
    spec = cluster.project.spec
    try:
        read_only = roles.is_read_only(cluster.runtime.endpoint(primary), cluster.accounts.application)
    except Unanswered as error:
        yield Finding(
            code="application-refused",
            severity=Severity.ERROR,
            message=f"{spec.owner} cannot connect to {spec.database} on the primary {primary}: {error.message}",
            hint=refusal_hint(cluster),
        )
        return
    if read_only:
        database, role = f'DATABASE "{spec.database}"', f'ROLE "{spec.owner}"'
        places = (database, role, f"{role} IN {database}")
        resets = (f"ALTER {place} RESET default_transaction_read_only" for place in places)
        yield Finding(
            code="application-read-only",
            severity=Severity.ERROR,
            message=f"{spec.owner} cannot write to {spec.database}: default_transaction_read_only is on for it",
            hint=superuser_sql("SET default_transaction_read_only = off", *resets),
        )


def _role_findings(cluster: Cluster, primary: str) -> Iterator[Finding]:
    try:
        with cluster.connected(primary) as connection:
            limited = roles.login_limits(connection, cluster.secrets.replication_user, cluster.accounts.own_roles)
    except Unanswered:
        return  # the primary answered a moment ago: the next observation reports it
    for each in limited:
        yield Finding(
            code="role-hindered",
            severity=Severity.ERROR,
            message=f"haop's role {each.role} has {', '.join(each.limits)}: its next connection may be refused",
            hint=only_up("remove these limits"),
        )
