"""Requests to a web server, without a proxy, cookies or retries. HTTPS trusts the machine's authorities."""

from collections.abc import Mapping
from typing import NamedTuple

import urllib3

from haop.errors import ConnectionFailed


class Answer(NamedTuple):
    """A server's answer, whatever its status."""

    status: int
    body: bytes


class WebClient:
    """Keeps its connections between requests, until it is closed."""

    def __init__(self, seconds: float | None, headers: Mapping[str, str] | None = None) -> None:
        self._pool = urllib3.PoolManager(timeout=seconds, headers=headers)

    def request(self, method: str, url: str, *, redirects: int = 0, most_bytes: int | None = None) -> Answer:
        """Send a request, follow at most so many redirects, and read at most so many bytes of the body.

        Raises:
            ConnectionFailed: no complete answer has arrived; its message is the reason.
        """
        retries = urllib3.Retry(connect=0, read=0, other=0, status=0, redirect=redirects, raise_on_redirect=False)
        retries.respect_retry_after_header = False  # a 503 is an answer
        try:
            with self._pool.request(method, url, retries=retries, preload_content=False) as response:
                return Answer(response.status, response.read(most_bytes))
        except urllib3.exceptions.HTTPError as error:
            raise ConnectionFailed(_reason(error)) from error

    def close(self) -> None:
        self._pool.clear()


def _reason(error: BaseException) -> str:
    """Return the message of the first cause: urllib3 wraps it in the descriptions of its own objects."""
    if cause := error.__cause__ or error.__context__:
        return _reason(cause)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__
