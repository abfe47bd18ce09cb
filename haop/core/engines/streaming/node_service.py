"""The service definition of a node."""

import posixpath
import re
import shlex
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from haop.core.project import Secrets
from haop.model import authentication
from haop.model.config import secret_settings
from haop.model.config.sections import SERVER_ENV, image_layout
from haop.model.config.sidecar import LINK_ADDRESS
from haop.model.config.spec import ClusterSpec, NodeSpec, node_image
from haop.model.service import Endpoint, HealthCheck, Kind, Service, Volume

# To change the volume's owner, to switch to the user postgres, and for the init to pass signals on to that user.
_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID")
_PORT = 5432
_VARIABLE = re.compile(rf"{SERVER_ENV}[A-Za-z_]\w*", re.ASCII)


def service(
    spec: ClusterSpec,
    node: NodeSpec,
    passwords: Secrets,
    peers: Mapping[str, Endpoint],
    tls: Path | None,
    *,
    unattended: bool,
) -> Service:
    """Return a node's service, with its passwords for the other nodes, its certificate and the superuser's password.

    Args:
        spec: of the cluster.
        node: from `haop.toml`.
        passwords: the passwords of `.env`.
        peers: the address of each node for the other nodes.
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
            "HAOP_REPLICATION_USER": passwords.replication_user,
            "HAOP_REWIND_USER": passwords.rewind_user,
            "HAOP_MONITOR_USER": passwords.monitor_user,
        },
        secrets=_secrets(spec, node, passwords, peers, tls, unattended=unattended),
        port=node.port,
        listens_on=_PORT,
        volume=Volume(target=image_layout(spec.postgres).mount, source=node.volume),
        init_scripts=posixpath.join("..", scripts) if (scripts := spec.compose.init_scripts) else None,
        capabilities=_CAPABILITIES,
        reaps=True,
        health=_health_check(spec),
        stop_signal="SIGINT",  # fast shutdown: terminates the sessions and writes a checkpoint
        stop_grace="2m",  # a large checkpoint takes long; a server that is killed needs crash recovery
    )


def _health_check(spec: ClusterSpec) -> HealthCheck | None:
    """Return the health check of a node's container.

    None for an adopted service: its application waits for the service's own check, which reaches the primary.

    A check costs more CPU than an idle server. It cannot be rare, because Docker before 25 delays the first one, too.
    Only the official image is known to have no check of its own, and Compose's `up --wait` fails on a disabled one.
    """
    is_official = not spec.compose.custom_image
    if spec.application.service and is_official:  # also on a follower, whose promotion must not outdate the container
        return None
    return HealthCheck(script="health.sh", interval="10s", retries=2, start_period="1h")  # a clone may take long


def _secrets(
    spec: ClusterSpec,
    node: NodeSpec,
    passwords: Secrets,
    peers: Mapping[str, Endpoint],
    tls: Path | None,
    *,
    unattended: bool,
) -> Mapping[PurePosixPath, str]:
    accounts = {
        passwords.monitor_user: passwords.monitor_password,
        passwords.replication_user: passwords.replication_password,
        passwords.rewind_user: passwords.rewind_password,
    }
    lines = [
        authentication.passfile_line(peer, user, password)
        for peer in (*peers.values(), *([LINK_ADDRESS] if spec.has_link else ()))
        for user, password in accounts.items()
    ]
    secrets = {"passfile": "\n".join(lines) + "\n", "superuser_password": passwords.admin_password + "\n"}
    variables = {
        key.removeprefix(SERVER_ENV): text for key, text in passwords.values.items() if _VARIABLE.fullmatch(key)
    }
    if variables:
        secrets["environment"] = "".join(f"export {name}={shlex.quote(text)}\n" for name, text in variables.items())
    if secret_settings.keys(spec.parameters):
        from haop.core.project import rendering  # noqa: PLC0415 - takes 20 ms; only needed to start a server

        secrets |= rendering.secret_settings_files(spec, passwords.values)
    if unattended:
        secrets["owner_password"] = passwords.database_password + "\n"
    if tls:
        from haop.core.project import certificates  # noqa: PLC0415 - takes 30 ms; only needed to start a server

        # The endpoint adds the name of the network to that of a node.
        names = (*spec.endpoint.names, f"{node.name}.{spec.name}") if spec.endpoint else ()
        names += (LINK_ADDRESS.host,) if spec.has_link else ()  # a follower's TLS ends here, too
        certificate, key = certificates.issue(tls, node.name, names=names)
        authority = (tls / "ca.crt").read_text(encoding="utf-8")
        secrets |= {"ca.crt": authority, "server.crt": certificate, "server.key": key}
    return {PurePosixPath(path): text for path, text in secrets.items()}
