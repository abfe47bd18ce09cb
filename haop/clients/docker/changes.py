"""Reports from Docker's events that a container of the machine may have another state, name or address."""

import threading
from collections.abc import Iterator
from contextlib import closing

from haop.clients.docker.engine import connect, podman_version, translate_errors
from haop.clients.docker.exits import close_when

_FILTERS = {
    "type": ["container", "network"],
    "event": ["create", "start", "restart", "pause", "unpause", "die", "rename", "destroy", "connect", "disconnect"],
}


def container_changes(until: threading.Event) -> Iterator[set[str] | None]:
    """Yield None once the events are followed, and then for each change the IDs, names and label values that it has.

    Yields nothing with Podman, whose events differ.

    Raises:
        HaopError: Docker does not answer.
    """
    with closing(connect()) as client, translate_errors("read Docker's events"):  # a stream blocks its connection
        if podman_version(client):
            until.wait()
            return
        stream = client.events(decode=True, filters=_FILTERS)
        threading.Thread(target=close_when, args=(stream, until), daemon=True).start()
        yield None
        for event in stream:
            yield {event["Actor"]["ID"], *(event["Actor"]["Attributes"] or {}).values()}
