"""The services of a streaming cluster: one for each node, with the files that the node script needs."""

from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from haop.model import authentication
from haop.model.config.sections import layout
from haop.model.config.spec import ClusterSpec, NodeSpec, node_image
from haop.model.service import Endpoint, HealthCheck, Kind, Service, Volume
from haop.project import Secrets

# To change the volume's owner, and to switch to the user postgres.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "SETGID", "SETUID")
_PORT = 5432


def service(
    spec: ClusterSpec,
    node: NodeSpec,
    own: Secrets,
    places: Mapping[str, Endpoint],
    tls: Path | None,
    *,
    unattended: bool,
) -> Service:
    """The service of a node, with its passwords for the other nodes, its certificate, and the superuser's password.

    Args:
        spec: of the cluster.
        node: from `haop.toml`.
        own: the passwords of `.env`.
        places: the address of each node for the other nodes.
        tls: the folder of the cluster's certificate authority; None if the servers have no TLS.
        unattended: whether a new cluster may start without haop; then the node script creates the roles.
    """
    return Service(
        name=node.name,
        kind=Kind.NODE,
        image=node_image(spec),
        script="node.sh",
        environment={
            "HAOP_NODE": node.name,
            "HAOP_REPLICATION_USER": own.replication_user,
            "HAOP_REWIND_USER": own.rewind_user,
            "HAOP_MONITOR_USER": own.monitor_user,
        },
        secrets=_secrets(spec, node, own, places, tls, unattended=unattended),
        port=node.port,
        listens_on=_PORT,
        volume=Volume(target=layout(spec.postgres).mount, source=node.volume),
        folders={f"../{scripts}": "/docker-entrypoint-initdb.d"} if (scripts := spec.compose.init_scripts) else {},
        capabilities=_CAPABILITIES,
        health=HealthCheck(script="health.sh", start_period="1h"),  # a large database takes long to clone
        stop_signal="SIGINT",  # fast shutdown: ends the sessions and writes a checkpoint
        stop_grace="2m",  # a large checkpoint takes long; a server that is killed needs crash recovery
    )


def _secrets(
    spec: ClusterSpec,
    node: NodeSpec,
    own: Secrets,
    places: Mapping[str, Endpoint],
    tls: Path | None,
    *,
    unattended: bool,
) -> Mapping[PurePosixPath, str]:
    accounts = {
        own.monitor_user: own.monitor_password,
        own.replication_user: own.replication_password,
        own.rewind_user: own.rewind_password,
    }
    lines = [
        authentication.line(place, user, password) for place in places.values() for user, password in accounts.items()
    ]
    secrets = {"passfile": "\n".join(lines) + "\n", "superuser_password": own.postgres_password + "\n"}
    if unattended:
        secrets["owner_password"] = own.database_password + "\n"
    if tls:
        from haop.project import certificates  # noqa: PLC0415 - takes 30 ms; only needed to start a server

        # The endpoint adds the name of the network to that of a node.
        names = (*spec.endpoint.names, f"{node.name}.{spec.name}") if spec.endpoint else ()
        certificate, key = certificates.issue(tls, node.name, names=names)
        authority = (tls / "ca.crt").read_text(encoding="utf-8")
        secrets |= {"ca.crt": authority, "server.crt": certificate, "server.key": key}
    return {PurePosixPath(path): text for path, text in secrets.items()}
