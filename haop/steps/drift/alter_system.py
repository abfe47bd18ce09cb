"""The settings of ALTER SYSTEM on the primary. They are in a file of that node, which no standby receives."""

from collections.abc import Mapping
from contextlib import suppress

from haop.clients.postgres import replication
from haop.clients.postgres.connection import Unanswered, query
from haop.core.cluster import Cluster
from haop.model.config.sections import OWN_PARAMETERS
from haop.model.status import ClusterStatus
from haop.steps.drift.comparison import Definition, Drift, definition_of, is_same_setting
from haop.steps.drift.keys import SETTING

_DEFINITIONS = "SELECT lower(name), coalesce(boot_val, ''), unit, vartype FROM pg_settings"
_RELOADABLE = "SELECT lower(name) FROM pg_settings WHERE context NOT IN ('postmaster', 'internal')"


def drifts(cluster: Cluster, status: ClusterStatus) -> list[Drift]:
    """Return the primary's settings that a standby lacks, or that override another value in `haop.toml`."""
    if not (status.primary and (altered := _altered(cluster, status.primary.name))):
        return []
    spec, known = cluster.project.spec, definitions(cluster, status)
    standbys = [found for node in status.standbys if (found := _altered(cluster, node.name)) is not None]
    drifts = []
    for name, value in sorted(altered.items()):
        configured = spec.parameters.get(name)
        if configured is None and all(each.get(name) == value for each in standbys):
            continue  # a clone has copied it, or no standby can tell
        if configured is None or not is_same_setting(value, configured, known.get(name)):
            is_level = name == "wal_level" and value.lower() in {"replica", "logical"}
            is_supported = is_level or not (name in OWN_PARAMETERS or "\n" in value)
            drifts.append(Drift(key=f"{SETTING} {name}", value=value, of_cluster=configured, is_supported=is_supported))
    return drifts


def reset_configured(cluster: Cluster, status: ClusterStatus) -> None:
    """Reset each setting of ALTER SYSTEM that has the value of `haop.toml`: it would override the next edit there."""
    parameters = cluster.project.spec.parameters
    for node in status.reachable if parameters else ():
        if names := [name for name in _altered(cluster, node.name) or () if name in parameters]:
            with cluster.connected(node.name) as connection:
                replication.reset_configured(connection, names)


def definitions(cluster: Cluster, status: ClusterStatus) -> Mapping[str, Definition]:
    """Return the default and the unit of each setting; none if no node answers."""
    for node in status.reachable:
        with suppress(Unanswered), cluster.connected(node.name) as connection:
            return {row[0]: definition_of(*row) for row in connection.execute(_DEFINITIONS)}
    return {}


def reloadable_settings(cluster: Cluster, status: ClusterStatus) -> frozenset[str]:
    """Return the settings that the primary knows, and that change without a restart; none if it does not answer."""
    if status.primary:
        with suppress(Unanswered), cluster.connected(status.primary.name) as connection:
            return frozenset(name for (name,) in connection.execute(_RELOADABLE))
    return frozenset()


def _altered(cluster: Cluster, node: str) -> dict[str, str] | None:
    # It answered a moment ago: the next observation reports it.
    with suppress(Unanswered), cluster.connected(node) as connection:
        return dict(connection.execute(query("addons/unreplicated/altered")).fetchall())
    return None
