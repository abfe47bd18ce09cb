"""Closes Docker's clients when a command ends. It does not import the SDK, which most commands never need.

A client is closed with its `Containers`, but the traceback of an error keeps that alive, with up to 25 idle sockets.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING
from weakref import WeakSet

if TYPE_CHECKING:
    from docker import APIClient

_CLIENTS: WeakSet[APIClient] = WeakSet()
_LOCK = threading.Lock()


def register(client: APIClient) -> None:
    with _LOCK:
        _CLIENTS.add(client)


@contextmanager
def closing_new() -> Iterator[None]:
    """Close the clients that were opened during this block. One that is used again connects again."""
    with _LOCK:
        older = WeakSet(_CLIENTS)
    try:
        yield
    finally:
        with _LOCK:
            opened = [client for client in _CLIENTS if client not in older]
        for client in opened:
            client.close()
