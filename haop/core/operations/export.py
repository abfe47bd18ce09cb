"""`haop export`: the cluster, described for another tool."""

import math
import re

from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.project import rendering
from haop.errors import NoPrimary, Refused
from haop.model.config import secret_settings
from haop.model.config.spec import Durability, node_image

_GIB = 2**30
_LIBRARIES = "shared_preload_libraries"
# What a manifest must not set (CloudNativePG's documentation, "PostgreSQL configuration", "Fixed parameters").
_FIXED = re.compile(
    "allow_(alter|system)|archive_(cleanup|command|mode)|bonjour|cluster_name|config_file|data_(directory|sync)|event_source"
    "|external_pid|hba_file|hot_standby$|ident_file|jit_provider|listen_|log_(destination|directory|file|rotation|truncate)"
    "|logging_|port$|primary_|promote_|recovery_(end|min|target)|restart_|restore_|stats_temp|synchronous_standby|syslog_"
    "|ssl(_(ca|cert|crl|dh|key|passphrase|prefer).*)?$|unix_"
)


def cnpg(cluster: Cluster, *, physical: bool) -> str:
    """Return a manifest for a CloudNativePG cluster that imports this cluster's data. It has no secrets.

    Args:
        cluster: a running cluster.
        physical: copy the data directory, instead of an import with pg_dump.

    Raises:
        Refused: the servers listen only on a loopback address.
        NoPrimary: there is no primary to report the size of the data.
    """
    spec = cluster.project.spec
    endpoints = [cluster.runtime.endpoint(node.name) for node in spec.nodes]
    if local := next((endpoint for endpoint in endpoints if endpoint.host.startswith("127.")), None):
        hint = "move it to hosts with addresses of their own: haop move; or move the data with pg_dump"
        raise Refused(f"Kubernetes cannot reach {local}", hint=hint)
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("the cluster has no primary", hint="haop status")
    with connected(primary.endpoint, cluster.accounts.admin) as connection:
        data = replication.total_database_bytes(connection)
    given = dict(spec.parameters)
    libraries = given.pop(_LIBRARIES, "").split(",")
    fixed = sorted({*filter(_FIXED.match, given), *secret_settings.keys(given)})
    return rendering.cnpg_manifest(
        {
            "name": spec.name,
            "postgres": spec.postgres,
            "database": spec.database,
            "owner": spec.owner,
            "others": [database.name for database in spec.databases],
            "extensions": [*dict.fromkeys(name for database in spec.all_databases for name in database.extensions)],
            "image": node_image(spec),
            "physical": physical,
            "instances": len(spec.nodes),
            "gibibytes": max(5, math.ceil(3 * data / _GIB)),
            "sync": spec.durability is Durability.SYNC,
            "parameters": {key: value for key, value in given.items() if key not in fixed},
            "libraries": [name.strip() for name in libraries if name.strip()],
            "left_out": fixed,
            "places": ", ".join(map(str, endpoints)),
            "hosts": ",".join(endpoint.host for endpoint in endpoints),
            "ports": ",".join(str(endpoint.port) for endpoint in endpoints),
            "user": cluster.secrets.replication_user if physical else spec.owner,
            "key": "REPLICATION_PASSWORD" if physical else "DATABASE_PASSWORD",
        }
    )
