"""Reports from Docker's events that somebody has asked a container to stop, or has started it again."""

import signal
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime

from haop.clients.docker.containers import ADOPTED, ADOPTED_SERVICE_OF
from haop.clients.docker.engine import connect, translate_errors
from haop.clients.docker.exits import close_when
from haop.model.service import Request

_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_REPLACES, _NOT_ONEOFF = "com.docker.compose.replace", "com.docker.compose.oneoff=False"


def stop_requests(project: str, names: Sequence[str], until: threading.Event) -> Iterator[tuple[str, Request]]:
    """Yield each request to start, stop or replace a named node's container. The nodes' stop signal is SIGINT."""
    filters = {"label": [f"{_PROJECT}={project}"], "event": ["create", "kill", "start"]}
    with closing(connect()) as client, translate_errors("read Docker's events"):  # a stream blocks its connection
        stream = client.events(decode=True, filters=filters)
        threading.Thread(target=close_when, args=(stream, until), daemon=True).start()
        for event in stream:
            attributes, action = event["Actor"]["Attributes"], event["Action"]
            if (name := attributes.get(_SERVICE)) not in names:
                continue
            if action == "start":
                yield name, Request.START
            elif action == "kill" and attributes.get("signal") == str(int(signal.SIGINT)):
                yield name, Request.STOP
            elif action == "create" and _REPLACES in attributes:
                yield name, Request.REPLACE


def adopted_service_requests(cluster: str, until: threading.Event) -> Iterator[tuple[Request, datetime]]:
    """Yield each request to start or stop the adopted service, with its time.

    The first item is always a start, although there may have been none.
    """
    filters = {
        "label": [f"{ADOPTED_SERVICE_OF}={cluster}", _NOT_ONEOFF],
        "event": ["kill", "start"],
    }
    with closing(connect()) as client, translate_errors("read Docker's events"):
        stream = client.events(decode=True, filters=filters)
        threading.Thread(target=close_when, args=(stream, until), daemon=True).start()
        yield Request.START, datetime.now(UTC)
        for event in stream:
            attributes = event["Actor"]["Attributes"]
            if attributes.get(ADOPTED) != attributes.get(_PROJECT):  # another project of the same files
                continue
            at = datetime.fromtimestamp(event["timeNano"] / 1e9, UTC)
            if event["Action"] == "start":
                yield Request.START, at
            elif attributes.get("signal") == str(int(signal.SIGINT)) and not _has_successor(cluster, attributes):
                yield Request.STOP, at


def _has_successor(cluster: str, labels: Mapping[str, str]) -> bool:
    """Return whether the adopted service runs under another name, so that this container is only an orphan."""
    wanted = [f"{ADOPTED_SERVICE_OF}={cluster}", f"{_PROJECT}={labels.get(_PROJECT)}", _NOT_ONEOFF]
    with closing(connect()) as client:
        running = client.containers(filters={"label": wanted})
    return any(each["Labels"].get(_SERVICE) != labels.get(_SERVICE) for each in running)
