"""HTTPS with mutual TLS, to etcd's JSON gateway and Patroni's API: for the agent, and for `haop.clients.etcd`.

It needs only the standard library, and uses no proxy: Docker passes proxy variables to containers.
"""

import http.client
import json
import select
import ssl
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

Address = tuple[str, int]


class RequestFailed(OSError):
    """The server does not answer, its certificate is not valid, or it has refused the request."""


class Response(NamedTuple):
    """The HTTP status, and the body as parsed JSON or as text."""

    status: int
    body: Any

    @property
    def accepted(self) -> bool:
        return 200 <= self.status < 300


def encoded(text: str) -> str:
    """Base64, which etcd's gateway requires for keys and values."""
    return b64encode(text.encode()).decode()


def tls_context(folder: Path, client: str) -> ssl.SSLContext:
    """Return a TLS context that presents the certificate `client`, and checks the server's name.

    The context trusts only the folder's `ca.crt`.
    """
    context = ssl.create_default_context(cafile=str(folder / "ca.crt"))
    context.load_cert_chain(folder / f"{client}.crt", folder / f"{client}.key")
    return context


class Transport:
    """Sends requests, from any thread. It repeats none: a request without an answer may have taken effect."""

    def __init__(self, context: Callable[[], ssl.SSLContext], *, keep_alive: bool = False) -> None:
        """`context` is called for each new connection. `keep_alive` saves a caller that polls the TLS handshakes."""
        self._context = context
        self._keep_alive = keep_alive
        self._idle: defaultdict[Address, list[http.client.HTTPSConnection]] = defaultdict(list)

    def request(
        self, server: Address, method: str, path: str, document: Mapping[str, Any] | None, seconds: float
    ) -> Response:
        """Send one request, with `document` as JSON; `seconds` is the timeout of each socket operation.

        Raises:
            RequestFailed: the server does not answer, or its certificate is not valid.
        """
        try:
            status, text = self._exchange(server, method, path, document, seconds)
        except (OSError, http.client.HTTPException) as error:
            raise RequestFailed(str(error)) from error
        try:
            return Response(status, json.loads(text))
        except ValueError:
            return Response(status, text.strip())

    def _exchange(
        self, server: Address, method: str, path: str, document: Mapping[str, Any] | None, seconds: float
    ) -> tuple[int, str]:
        body = None if document is None else json.dumps(document)
        connection, is_reusable = self._connection(server, seconds), False
        try:
            connection.request(method, path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
            is_reusable = self._keep_alive and not response.will_close
        finally:
            if is_reusable:
                self._idle[server].append(connection)
            else:
                connection.close()
        return response.status, text

    def _connection(self, server: Address, seconds: float) -> http.client.HTTPSConnection:
        with suppress(IndexError):  # none is idle
            while True:
                connection = self._idle[server].pop()
                poll = select.poll()
                poll.register(connection.sock, select.POLLIN)
                if not poll.poll(0):  # an idle connection is readable only if the server has closed it
                    connection.sock.settimeout(seconds)
                    return connection
                connection.close()
        return http.client.HTTPSConnection(*server, timeout=seconds, context=self._context())
