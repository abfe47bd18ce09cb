"""HTTPS requests to Patroni and etcd, with mutual TLS under the cluster's certificate authority."""

import http.client
import json
import ssl
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

from haop.errors import ConnectionFailed
from haop.model.config.hosts import REST_PORT_OFFSET
from haop.model.config.spec import NodeSpec
from haop.model.service import Endpoint

SECONDS = 3.0


def port_of(node: NodeSpec) -> int:
    """The port of Patroni's REST API."""
    return node.port + REST_PORT_OFFSET


class Response(NamedTuple):
    """The HTTP status, and the body as parsed JSON or as text."""

    status: int
    body: Any

    @property
    def accepted(self) -> bool:
        return 200 <= self.status < 300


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
    connection = http.client.HTTPSConnection(server.host, server.port, timeout=seconds, context=_context(tls, client))
    body = None if document is None else json.dumps(document)
    try:
        connection.request(method, path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        raise ConnectionFailed(f"{server} does not answer: {error}") from error
    finally:
        connection.close()
    try:
        return Response(response.status, json.loads(text))
    except ValueError:
        return Response(response.status, text.strip())


@lru_cache(maxsize=2)
def _context(tls: Path, client: str) -> ssl.SSLContext:
    if not (tls / f"{client}.key").exists():
        raise ConnectionFailed("nothing was started yet")
    context = ssl.create_default_context(cafile=str(tls / "ca.crt"))
    context.load_cert_chain(tls / f"{client}.crt", tls / f"{client}.key")
    return context
