"""The SDK's client, with a shorter way for queries to an engine on this machine.

`haop up` makes two hundred of them, and `requests` spends longer on each than Docker does: on cookies, settings, and a
pool of connections for each address.
"""

import io
import socket
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import urlencode

import requests
from docker import APIClient

_REDIRECTS = range(300, 400)


class SocketClient(APIClient):
    """Streams, changes, and queries whose connection fails take the SDK's way, and so have its errors."""

    def __init__(self, path: str, **parameters: Any) -> None:
        self._socket_path = path
        super().__init__(**parameters)

    def get(self, url: str, **options: Any) -> requests.Response:  # type: ignore[override]  # as the SDK calls it
        if options.keys() <= {"params", "timeout"}:
            try:
                response = self._query(url, options.get("params") or {}, options.get("timeout"))
            except TimeoutError as error:  # a second attempt would double the wait
                raise requests.ReadTimeout(error) from error
            except (OSError, HTTPException):
                return super().get(url, **options)
            if response.status_code not in _REDIRECTS:
                return response
        return super().get(url, **options)

    def _query(self, url: str, parameters: dict[str, Any], seconds: float | None) -> requests.Response:
        if given := {name: value for name, value in parameters.items() if value is not None}:
            url = f"{url}?{urlencode(given, doseq=True)}"
        response = requests.Response()
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(seconds)
            connection.sock.connect(self._socket_path)
            connection.request("GET", url.removeprefix(self.base_url))
            with connection.getresponse() as answer:
                response.raw = io.BytesIO(answer.read())
        response.url, response.status_code, response.reason = url, answer.status, answer.reason
        response.encoding = "utf-8"
        response.headers.update(answer.getheaders())
        return response
