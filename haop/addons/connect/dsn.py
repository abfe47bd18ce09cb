"""`haop dsn`: the addresses that an application connects to, for each route."""

from collections.abc import Iterator
from dataclasses import replace

from haop.addons.connect.formats import CONNECT_SECONDS, FAST_CONNECT_SECONDS, Target, libpq
from haop.addons.endpoint import config
from haop.addons.pooler.config import PORT, READS, Pooler, poolers
from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.model.config.endpoint import EVERY_ADDRESS
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.model.service import Endpoint

__all__ = ["ROUTES", "chosen", "for_remote_client", "libpq", "offered", "target", "through_endpoint", "through_pooler"]

# Where stack/compose.yaml mounts the cluster's CA certificate for the application.
_MOUNTED_CA = "/run/secrets/ca.crt"


def chosen(cluster: Cluster, database: str | None, role: str | None) -> tuple[str, str]:
    """The database and the role of --database and --username.

    Raises:
        Refused: `haop.toml` does not have one of them.
    """
    spec = cluster.project.spec
    database, role = spec.database_and_role(database, role)
    if database not in (known := [each.name for each in spec.all_databases]):
        hint = Hint(f"declare it under [[databases]], then: haop up; declared: {', '.join(known)}", "up")
        raise Refused(f"haop.toml has no database {database!r}{did_you_mean(database, known)}", hint=hint)
    cluster.accounts.require_declared(role)
    return database, role


def target(
    cluster: Cluster, *, read: bool, network: bool, show_password: bool, of: tuple[str, str] | None = None
) -> Target:
    """The addresses for the application: published ports on the host, or service names inside the stack.

    `of` is a database and a role; default: the application's.

    Raises:
        Refused: this runtime has no network of its own.
    """
    spec, runtime = cluster.project.spec, cluster.runtime
    if network and not spec.deployment.has_service_network:
        raise Refused(f"the {spec.runtime} runtime has no network of its own", hint="use --from host")
    ca_file = cluster.project.authority / "ca.crt"
    if not ca_file.exists():
        ca_file = cluster.project.tls / "ca.crt"
    ca = _MOUNTED_CA if network else str(ca_file)
    database, role = of or (spec.database, spec.owner)
    return Target(
        hosts=tuple(Endpoint(node.name, 5432) if network else runtime.endpoint(node.name) for node in spec.nodes),
        database=database,
        user=role,
        password=cluster.accounts.declared(database, role).password if show_password else None,
        read=read,
        ca=ca if ca_file.exists() or runtime.tls else None,
        connect_seconds=FAST_CONNECT_SECONDS if spec.hosts.fast_failover else CONNECT_SECONDS,
        fast_failover=spec.hosts.fast_failover,
    )


def through_endpoint(
    cluster: Cluster, *, read: bool, network: bool, show_password: bool, of: tuple[str, str] | None = None
) -> Target:
    """The address of the endpoint, which leads to the primary; for reads, another address leads to a standby.

    Raises:
        Refused: the cluster has no endpoint that is reachable from there.
    """
    # Over hosts only the application's own network has it.
    is_adopted = network and bool(cluster.project.spec.application.hosts_endpoint)
    direct = target(cluster, read=read, network=network and not is_adopted, show_password=show_password, of=of)
    return replace(
        direct,
        ca=_MOUNTED_CA if is_adopted else direct.ca,
        hosts=(config.address(cluster.project.spec, read=read, network=network),),
        route="endpoint",
        connect_seconds=config.WAIT_SECONDS + CONNECT_SECONDS,
    )


def through_pooler(
    cluster: Cluster, *, read: bool, network: bool, show_password: bool, of: tuple[str, str] | None = None
) -> Target:
    """The address of PgBouncer, which leads to the primary; for reads, another name leads to a standby.

    Raises:
        Refused: the cluster has no pooler, or the application's role is the superuser.
    """
    spec = cluster.project.spec
    direct = target(cluster, read=False, network=network, show_password=show_password, of=of)
    if not (pooler := next(iter(poolers(spec.sidecars).values()), None)):
        raise Refused(
            "this cluster has no pooler", hint=Hint("add to haop.toml: [pooler] and port = 6432; then: haop up", "up")
        )
    if direct.user == cluster.accounts.admin.user:
        raise Refused(f"{direct.user} cannot use the pooler: it is a superuser", hint="use --route endpoint")
    address = Endpoint(Pooler.name, PORT) if network else Endpoint("127.0.0.1", pooler.port)
    return replace(
        direct,
        hosts=(address,),
        database=f"{direct.database}{READS if read else ''}",
        route="pooler",
        connect_seconds=pooler.longest_wait_seconds + CONNECT_SECONDS,
    )


def for_remote_client(cluster: Cluster, to: Target, path: str) -> tuple[Target, str]:
    """The target for a client on another machine, with the CA certificate at `path`; and that certificate.

    Raises:
        Refused: the path is not absolute, or there is no certificate.
    """
    spec, ca_file = cluster.project.spec, cluster.project.tls / "ca.crt"
    if not path.startswith("/") or path.endswith("/"):
        raise Refused(f"--script: expected the absolute path of a file, not {path!r}", hint="--script /etc/shop/ca.crt")
    if not ca_file.exists():
        raise Refused(
            "this cluster has no certificate", hint=Hint("haop up; if its servers have no TLS, omit --script", "up")
        )
    hosts = to.hosts
    if to.route == "endpoint" and spec.hosts and spec.endpoint and spec.endpoint.listen == EVERY_ADDRESS:
        hosts = (Endpoint(spec.hosts.machines[0].address, hosts[0].port),)
    return replace(to, hosts=hosts, ca=path), ca_file.read_text(encoding="utf-8")


def offered(cluster: Cluster) -> Iterator[Target]:
    """The targets that `haop up` prints: the endpoint, if there is one; then the pooler, or else all nodes."""
    spec = cluster.project.spec
    if spec.endpoint and (
        config.is_published(spec) or spec.deployment.has_service_network or spec.application.hosts_endpoint
    ):
        yield through_endpoint(cluster, read=False, network=not config.is_published(spec), show_password=False)
    try:
        yield through_pooler(cluster, read=False, network=False, show_password=False)
    except Refused:
        yield target(cluster, read=False, network=False, show_password=False)


ROUTES = {"direct": target, "endpoint": through_endpoint, "pooler": through_pooler}
