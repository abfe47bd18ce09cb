"""Check that the application can write, and that haop's roles can connect: a healthy server may refuse both."""

from collections.abc import Collection, Iterator
from contextlib import suppress

from haop.clients.postgres import roles
from haop.clients.postgres.connection import Unanswered, query
from haop.core.cluster import Cluster, unmanaged_hints
from haop.core.project import retired_passwords
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up, superuser_sql
from haop.model.status import ClusterStatus

# Findings that mean an outage for the application; all finding codes of this module.
OUTAGE_CODES = frozenset({"application-refused", "application-read-only"})
CODES = OUTAGE_CODES | {"role-hindered"}
_READ_ONLY = "default_transaction_read_only"
_COMMAND_LINE = "command"  # as read_only_sources.sql returns it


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
    if spec.application.service:  # haop leaves a password alone that the owner has set.
        return Hint(
            "if the role has a new password, write it into haop's .env as DATABASE_PASSWORD; then: haop up; to change "
            f"the role: \\password {spec.owner}, \\du, \\drds, \\l in haop psql --superuser",
            "up",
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
        yield Finding(
            code="application-read-only",
            severity=Severity.ERROR,
            message=f"{spec.owner} cannot write to {spec.database}: {_READ_ONLY} is on for it",
            hint=read_only_hint(spec, _read_only_sources(cluster, primary)),
        )


def _read_only_sources(cluster: Cluster, primary: str) -> list[str]:
    """Return the configuration files that turn the setting on, and `_COMMAND_LINE` if the server's options do."""
    with suppress(Unanswered), cluster.connected(primary) as connection:  # the next observation reports a failure
        return [source for (source,) in connection.execute(query("read_only_sources"))]
    return []


def read_only_hint(spec: ClusterSpec, sources: Collection[str]) -> str:
    """Return how to turn the setting off for the application, in the catalogue and in these sources."""
    database, role = f'DATABASE "{spec.database}"', f'ROLE "{spec.owner}"'
    places = (database, role, f"{role} IN {database}", "ROLE ALL")
    statements = [f"SET {_READ_ONLY} = off", *(f"ALTER {place} RESET {_READ_ONLY}" for place in places)]
    others = sorted(source for source in sources if not source.endswith("/postgresql.auto.conf"))
    if len(others) < len(sources):
        statements.append(f"ALTER SYSTEM RESET {_READ_ONLY}")
    sql = superuser_sql(*statements, *(["SELECT pg_reload_conf()"] if sources else []))
    if not others:
        return sql
    if spec.deployment.manages_nodes:
        return Hint(f"remove {_READ_ONLY} from [postgres.parameters] in haop.toml; then: haop up; {sql}", "up")
    restart = ", and create the container again" if _COMMAND_LINE in others else ""
    return f"remove {_READ_ONLY} from the container's {' and '.join(others)}{restart}; then: {sql}"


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
