"""The rules for servers that work today, but lose data or do not start at the next failure. Pure.

`haop doctor` prints these findings, and the guard raises an alert for the errors. `haop status` does not gather their
facts, which cost two more connections to each node; only `collations.py` has a part of them.
"""

from collections.abc import Iterator, Mapping

from haop.core.cluster import unmanaged_hints
from haop.model.config.spec import ClusterSpec
from haop.model.diagnosis import ServerFacts
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, quote_identifier, superuser_sql
from haop.model.service import DiskFacts
from haop.model.settings import HOT_STANDBY_LIMITS

REWRITE_HBA = Hint("remove stack/pg_hba.conf, then haop up: it writes the file again and reloads every node", "up")
_WITHIN_CONTAINER = {"", "127.0.0.1", "::1", "localhost"}  # the official image trusts these
_UNSAFE_IF_OFF = {
    "fsync": "a power failure may corrupt its data",
    "full_page_writes": "pages that a crash left half-written cannot be repaired",
}


def of_servers(spec: ClusterSpec, servers: Mapping[str, ServerFacts], primary: str | None) -> Iterator[Finding]:
    """Yield findings about the durability, replication, access rules and collations of the servers that answered."""
    for node, server in servers.items():
        yield from unmanaged_hints.applied(spec, (*_durability(spec, node, server), *_access(spec, node, server)))
        if spec.deployment.manages_nodes:
            yield from _replication(spec, node, server, servers.get(primary or ""))
            yield from _replication_access(spec, node, server)
        yield from (of_collation(spec, node, change) for change in server.collations)


def of_collation(spec: ClusterSpec, node: str, change: str) -> Finding:
    """Return the finding for a changed collation, given as a row of collations.sql."""
    return Finding(
        code="collation-changed",
        severity=Severity.ERROR,
        node=node,
        message=f"the collation version of {change} has changed on {node}: its indexes may be wrong",
        hint=_collation_hint(change, spec.database),
    )


def _collation_hint(change: str, database: str) -> str:
    """Return the commands that repair a changed collation, given as a row of collations.sql.

    REFRESH refuses a change from or to a library without versions.

    >>> print(_collation_hint("collation es (1, now 2)", "a"))
    in each database that uses it, such as a: REINDEX DATABASE "a"; ALTER COLLATION "es" REFRESH VERSION
    """
    kind, _, rest = change.partition(" ")
    name, _, versions = rest.rpartition(" (")
    if kind == "collation":
        refresh = f"ALTER COLLATION {quote_identifier(name)} REFRESH VERSION"
        if "none" in versions:
            literal = name.replace("'", "''")
            refresh = f"UPDATE pg_collation SET collversion = NULL WHERE collname = '{literal}'"  # noqa: S608 - only printed
        reindex = f"REINDEX DATABASE {quote_identifier(database)}"
        return f"in each database that uses it, such as {database}: {reindex}; {refresh}"
    refresh = f"ALTER DATABASE {quote_identifier(name)} REFRESH COLLATION VERSION"
    if "none" in versions:
        actual = "pg_database_collation_actual_version(oid)"
        refresh = f"UPDATE pg_database SET datcollversion = {actual} WHERE datname = current_database()"  # noqa: S608 - only printed
    # Two commands: psql would go on after a failed REINDEX, and end the finding.
    statements = (f"REINDEX DATABASE {quote_identifier(name)}", refresh)
    return " && ".join(superuser_sql(each, database=name) for each in statements)


def of_data_directory(node: str, disk: DiskFacts) -> Iterator[Finding]:
    """Yield a finding if a data directory has the wrong owner, or a mode that lets others read it."""
    if not disk.owned or disk.mode not in {0o700, 0o750}:
        owner = "" if disk.owned else ", and does not belong to the server's user"
        yield Finding(
            code="data-mode",
            severity=Severity.ERROR,
            node=node,
            message=f"the data directory of {node} has mode {disk.mode:o}{owner}",
            hint="chmod 700, and chown to the user that runs the server",
        )


def setting_hint(spec: ClusterSpec, node: str, server: ServerFacts, name: str) -> str:
    """Return how to correct a setting, in the place where it was made."""
    if name in server.overridden:
        return Hint(f"{reset_command(node, name)}; then haop up", "up")
    if name in spec.parameters:
        return Hint("remove it from [postgres.parameters] in haop.toml, then haop up", "up")
    return Hint(f"set {name} in haop.toml, then haop up", "up")


def reset_command(node: str, *names: str) -> str:
    """Return the command that undoes ALTER SYSTEM."""
    return superuser_sql(*(f"ALTER SYSTEM RESET {name}" for name in names), "SELECT pg_reload_conf()", node=node)


def _durability(spec: ClusterSpec, node: str, server: ServerFacts) -> Iterator[Finding]:
    for name, danger in _UNSAFE_IF_OFF.items():
        if server.settings[name] == "off":
            yield Finding(
                code="not-durable",
                severity=Severity.ERROR,
                node=node,
                message=f"{name} is off on {node}: {danger}",
                hint=setting_hint(spec, node, server, name),
            )
    value, sync = server.settings["synchronous_commit"], spec.synchronous
    if value == "off" or (sync and value == "local"):
        danger = "haop.toml wants commits to wait for another server" if sync else "a crash loses acknowledged writes"
        yield Finding(
            code="commit-not-durable",
            severity=Severity.ERROR if sync else Severity.WARNING,
            node=node,
            message=f"synchronous_commit is {value} on {node}: {danger}",
            hint=setting_hint(spec, node, server, "synchronous_commit"),
        )
    if sync and not server.in_recovery and (roles := server.asynchronous_roles):
        yield Finding(
            code="commit-not-durable",
            severity=Severity.WARNING,  # it may be meant, as for a queue
            node=node,
            message=f"synchronous_commit is off or local for {', '.join(roles)}: a failover can lose these commits",
            hint=superuser_sql(*(f"ALTER {role} RESET synchronous_commit" for role in roles)),
        )


def _replication(spec: ClusterSpec, node: str, server: ServerFacts, primary: ServerFacts | None) -> Iterator[Finding]:
    if server.settings["wal_level"] == "minimal":
        yield Finding(
            code="wal-minimal",
            severity=Severity.ERROR,
            node=node,
            message=f"wal_level is minimal on {node}: no standby can follow it",
            hint=Hint(f"{reset_command(node, 'wal_level')}; then haop restart {node}", "restart"),
        )
    for name in sorted(HOT_STANDBY_LIMITS):
        if primary and server.in_recovery and int(server.settings[name]) < int(primary.settings[name]):
            yield Finding(
                code="settings-lower",
                severity=Severity.ERROR,
                node=node,
                message=f"{name} is {server.settings[name]} on {node}, {primary.settings[name]} on the primary: replay "
                "pauses, and the standby may not start again",
                hint=setting_hint(spec, node, server, name) + " --yes",
            )


def _access(spec: ClusterSpec, node: str, server: ServerFacts) -> Iterator[Finding]:
    is_managed = spec.deployment.manages_nodes
    for rule in server.rules:
        line = f"line {rule.line} of pg_hba.conf on {node}"
        if rule.error:
            message = f"{line}: {rule.error}"
            yield Finding(code="hba-broken", severity=Severity.ERROR, node=node, message=message, hint=REWRITE_HBA)
        elif rule.weak and (is_managed or rule.address not in _WITHIN_CONTAINER):
            is_trust = rule.method == "trust"
            yield Finding(
                code="hba-weak",
                severity=Severity.ERROR if is_trust and is_managed else Severity.WARNING,
                node=node,
                message=f"{line} is {rule.method}{': no password is needed' if is_trust else ''}",
                hint=REWRITE_HBA,
            )


def _replication_access(spec: ClusterSpec, node: str, server: ServerFacts) -> Iterator[Finding]:
    replication = [rule for rule in server.rules if "replication" in rule.databases]
    if not replication:
        message = f"pg_hba.conf on {node} has no line for replication: standbys cannot connect"
        yield Finding(code="hba-broken", severity=Severity.ERROR, node=node, message=message, hint=REWRITE_HBA)
    if spec.hosts and not any(rule.kind == "local" for rule in replication):
        yield Finding(
            code="timeline-unknown",
            severity=Severity.ERROR,
            node=node,
            message=f"pg_hba.conf on {node} has no line 'local replication'",
            hint=Hint("haop up sets it again", "up"),
        )
