"""The hints for a protected container, whose settings and rules are not in `haop.toml`. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding
from haop.model.hint import Hint, only_up, superuser_sql

RENAMED = Hint("if the database or its role was renamed, correct [database] in haop.toml; then: haop up", "up")
_WHERE = "in the container's command or PostgreSQL's configuration, then restart the container"
_RELOAD = superuser_sql("SELECT pg_reload_conf()")
_CONNECTIONS = f"find the application with too many in pg_stat_activity; or raise max_connections {_WHERE}"
_HINTS = {
    "checkpoints-forced": f"raise max_wal_size {_WHERE}",
    "commit-not-durable": f"turn it on {_WHERE}",
    "connections-high": _CONNECTIONS,
    "connections-short": _CONNECTIONS,
    "database-missing": RENAMED,
    "disk-short": "free disk space or enlarge the disk, but delete nothing in pg_wal",
    "hba-broken": f"correct that line, then: {_RELOAD}",
    "hba-weak": f"once every client has a password, change that line to scram-sha-256, then: {_RELOAD}",
    "memory-short": f"set shared_buffers to a quarter of that memory {_WHERE}",
    "not-durable": f"turn it on {_WHERE}",
    "password-differs": only_up("set the one in .env"),
}


def applied(spec: ClusterSpec, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield the findings, for a protected container with hints that need no cluster."""
    for each in findings:
        yield each if spec.deployment.manages_nodes else replace(each, hint=_HINTS.get(each.code, each.hint))
