"""The expiry dates of the certificates that the servers present to clients, expired ones included."""

import socket
import ssl
import struct
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.finding import Gap
from haop.model.service import Endpoint

_TIMEOUT_SECONDS = 3.0
_VERSION_TAG = 0xA0
_LONG_LENGTH = 0x80  # the other bits count the bytes of the length
_SSL_REQUEST = struct.pack("!ii", 8, 80877103)  # PostgreSQL's manual, "SSL Session Encryption"


def examine(cluster: Cluster, *, without: Collection[str] = ()) -> Mapping[str, datetime | Gap]:
    """Return when the certificate of each server expires: the nodes, and the members of etcd.

    `without` are nodes that do not answer; neither they nor the members on their hosts are waited for.
    """
    try:
        if not cluster.runtime.tls:
            return {}
    except HaopError as error:  # no PostgreSQL of that version
        return {"": Gap(error.message)}
    spec, hosts = cluster.project.spec, cluster.project.spec.hosts
    servers = {
        node.name: (cluster.runtime.endpoint(node.name), True) for node in spec.nodes if node.name not in without
    }
    if hosts:
        silent = {spec.host_of(name) for name in without}
        for host in (host for host in hosts.voters if host not in silent):
            servers[f"etcd on {host}"] = Endpoint(hosts.host(host).address, hosts.etcd_port), False

    def expiry(name: str) -> datetime | Gap:
        server, is_postgres = servers[name]
        try:
            return not_after(_peer_certificate(server, cluster.project.tls, is_postgres=is_postgres))
        except (OSError, HaopError) as error:
            return Gap(f"{name}: {error}", failed=True)

    with ThreadPoolExecutor(len(servers) or 1, thread_name_prefix="certificates") as pool:
        return dict(zip(servers, pool.map(expiry, servers), strict=True))


def not_after(certificate: bytes) -> datetime:
    """Return the expiry time of a DER certificate (RFC 5280, 4.1). The library for it would cost the guard 9 MiB.

    Raises:
        HaopError: the content is not a certificate.
    """
    try:
        (whole,) = _elements(certificate)
        signed, _algorithm, _signature = _elements(whole)
        _serial, _algorithm, _issuer, validity, *_ = _elements(signed)
        _start, end = _elements(validity)
        if len(end) == len("YYMMDDHHMMSSZ"):
            end = (b"19" if end >= b"50" else b"20") + end
        return datetime.fromisoformat(f"{end[:8].decode()}T{end[8:].decode()}")
    except ValueError as error:
        raise HaopError(f"an unusable certificate: {error}") from error


def _elements(sequence: bytes) -> Iterator[bytes]:
    """Yield the contents of a DER sequence's elements, without the optional version of a certificate."""
    while sequence:
        tag, length = sequence[:2]
        start = 2
        if length & _LONG_LENGTH:
            start += length - _LONG_LENGTH
            length = int.from_bytes(sequence[2:start])
        if tag != _VERSION_TAG:
            yield sequence[start : start + length]
        sequence = sequence[start + length :]


def _peer_certificate(server: Endpoint, tls: Path, *, is_postgres: bool) -> bytes:
    """Return the server's certificate, in DER. No secret is sent, so the certificate is not verified."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if not is_postgres:  # else etcd complains in its log
        context.load_cert_chain(tls / "haop.crt", tls / "haop.key")
    with socket.create_connection((server.host, server.port), _TIMEOUT_SECONDS) as plain:
        if is_postgres:
            plain.sendall(_SSL_REQUEST)
            if plain.recv(1) != b"S":
                raise OSError("the server has no TLS")
        with context.wrap_socket(plain) as secured:
            certificate = secured.getpeercert(binary_form=True) or b""
            with suppress(OSError):
                secured.unwrap()  # without a TLS shutdown, the server logs an error
            return certificate
