"""Examines the certificates of the servers as clients see them, also one that has ended."""

import socket
import ssl
import struct
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.model.diagnosis import Gap
from haop.model.service import Endpoint
from haop.project import certificates

_SECONDS = 3.0
_SSL_REQUEST = struct.pack("!ii", 8, 80877103)  # PostgreSQL's manual, "SSL Session Encryption"


def examine(cluster: Cluster) -> Mapping[str, datetime | Gap]:
    """When the certificate of each server ends: the nodes, and the members of etcd."""
    try:
        if not cluster.runtime.tls:
            return {}
    except HaopError as problem:  # no PostgreSQL of that version
        return {"": Gap(problem.message)}
    spec, places = cluster.project.spec, cluster.project.spec.hosts
    servers = {node.name: (cluster.runtime.endpoint(node.name), True) for node in spec.nodes}
    if places:
        for host in places.voters:
            servers[f"etcd on {host}"] = Endpoint(places.host(host).address, places.etcd_port), False

    def ask(name: str) -> datetime | Gap:
        server, speaks_sql = servers[name]
        try:
            return certificates.end(_shown(server, cluster.project.tls, speaks_sql=speaks_sql))
        except (OSError, HaopError) as problem:
            return Gap(f"{name}: {problem}")

    with ThreadPoolExecutor(len(servers), thread_name_prefix="doctor") as pool:
        return dict(zip(servers, pool.map(ask, servers), strict=True))


def _shown(server: Endpoint, tls: Path, *, speaks_sql: bool) -> bytes:
    """Its certificate. Nothing is sent that only the right server may see, so it need not be valid."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if not speaks_sql:  # else etcd complains in its log
        context.load_cert_chain(tls / "haop.crt", tls / "haop.key")
    with socket.create_connection((server.host, server.port), _SECONDS) as plain:
        if speaks_sql:
            plain.sendall(_SSL_REQUEST)
            if plain.recv(1) != b"S":
                raise OSError("the server has no TLS")
        with context.wrap_socket(plain) as secured:
            shown = secured.getpeercert(binary_form=True) or b""
            with suppress(OSError):
                secured.unwrap()  # a connection that is only closed is an error in the server's log
            return shown
