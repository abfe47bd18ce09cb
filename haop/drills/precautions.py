"""What a drill must not interrupt, and whose connections it ends."""

from haop.cluster import Cluster
from haop.errors import NoPrimary, Refused
from haop.model.text import elapsed_seconds, one_line, shortened
from haop.postgres import breaking, clients
from haop.postgres.clients import Clients

_LONGEST_TRANSACTION_SECONDS = 60.0
_SPARE_CONNECTIONS = 5  # clients that connect again may be counted twice for a moment


def require_permission(cluster: Cluster, *, given: bool) -> None:
    """Refuse a production cluster, unless the operator has said that it is meant.

    Raises:
        Refused: it was not said.
    """
    spec = cluster.project.spec
    if spec.environment != "production" or given:
        return
    losses = "" if spec.durability == "sync" else '; with durability = "async" they can also lose acknowledged writes'
    raise Refused(
        f"'{spec.name}' is a production cluster: drills interrupt its clients{losses}",
        hint="if you mean it: --allow-production",
    )


def require_idle(cluster: Cluster, primary: str) -> None:
    """Refuse while something runs that would have to start again.

    Raises:
        NoPrimary: a base backup, or a long transaction.
    """
    endpoint, accounts = cluster.runtime.endpoint(primary), cluster.accounts
    if clients.backups(endpoint, accounts.admin):
        raise NoPrimary(f"drill not started: a base backup of {primary} is running", hint="wait until it has ended")
    for each in _others(cluster, primary):
        if each.transaction_seconds > _LONGEST_TRANSACTION_SECONDS:
            raise NoPrimary(
                f"drill not started: a transaction of {_name(each)} has been running "
                f"for {elapsed_seconds(each.transaction_seconds)}, and would be lost",
                hint="wait until it has ended, or end it with pg_terminate_backend(); to find it: pg_stat_activity",
            )


def require_connections(cluster: Cluster, primary: str, wanted: int) -> None:
    """Refuse a load that would lock out the application: after a failover one node has all connections.

    Raises:
        Refused: there are too few free connections.
    """
    free = breaking.free_connections(cluster.runtime.endpoint(primary), cluster.accounts.admin)
    if free is not None and wanted + _SPARE_CONNECTIONS > free:
        raise Refused(
            f"the clients of the drill need {wanted} connections, and {primary} has {max(0, free)} free",
            hint="use fewer --clients and --readers, or raise max_connections in haop.toml",
        )


def connected(cluster: Cluster, primary: str) -> str:
    """Who is connected to the primary, in a sentence."""
    found = _others(cluster, primary)
    if not found:
        return f"No client is connected to {primary}."
    each = ", ".join(f"{one.number} as {_name(one)}" for one in found[:5])
    more = f", {len(found) - 5} others" if len(found) > 5 else ""
    return f"Connected to {primary}: {each}{more}."


def _others(cluster: Cluster, primary: str) -> tuple[Clients, ...]:
    accounts = cluster.accounts
    own = set(accounts.own_roles) - {accounts.admin.user}
    return clients.clients(cluster.runtime.endpoint(primary), accounts.admin, without=own)


def _name(each: Clients) -> str:
    """Both texts are others'."""
    return f"{one_line(each.role)} ({one_line(shortened(each.application, 60)) or 'unnamed'})"
