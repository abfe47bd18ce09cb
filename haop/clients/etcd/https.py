"""HTTPS requests to Patroni and etcd, with mutual TLS: `haop.agent.transport`, with haop's errors."""

import ssl
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from haop.agent.transport import RequestFailed, Response, Transport, tls_context
from haop.errors import ConnectionFailed
from haop.model.config.hosts import REST_PORT_OFFSET
from haop.model.config.spec import NodeSpec
from haop.model.service import Endpoint

SECONDS = 3.0


def port_of(node: NodeSpec) -> int:
    """Return the port of Patroni's REST API."""
    return node.port + REST_PORT_OFFSET


def request(
    server: Endpoint,
    tls: Path,
    path: str,
    *,
    method: str = "GET",
    document: Mapping[str, Any] | None = None,
    seconds: float = SECONDS,
    client: str = "haop",
) -> Response:
    """Send one request.

    Args:
        server: the address; the server's certificate must name it.
        tls: the folder with the CA certificate, and haop's client certificate and key.
        path: of the request.
        method: the HTTP method.
        document: sent as JSON.
        seconds: the timeout of each socket operation.
        client: the name of the client certificate.

    Raises:
        ConnectionFailed: the server does not answer, or its certificate is not valid.
    """
    context = _context(tls, client)
    try:
        return Transport(lambda: context).request((server.host, server.port), method, path, document, seconds)
    except RequestFailed as error:
        raise ConnectionFailed(f"{server} does not answer: {error}") from error


@lru_cache(maxsize=2)
def _context(tls: Path, client: str) -> ssl.SSLContext:
    if not (tls / f"{client}.key").exists():
        raise ConnectionFailed("nothing was started yet")
    return tls_context(tls, client)
