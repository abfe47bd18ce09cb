"""Reports from Docker's events that somebody has asked a container to stop, or has started it again."""

import signal
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing

from haop.docker.engine import connect, translate_errors
from haop.docker.exits import close_when

_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"


def stop_requests(project: str, names: Sequence[str], until: threading.Event) -> Iterator[tuple[str, bool]]:
    """Implements `Runtime.stop_requests` for nodes, whose stop signal is SIGINT."""
    filters = {"label": [f"{_PROJECT}={project}"], "event": ["kill", "start"]}
    with closing(connect()) as client, translate_errors("read Docker's events"):  # a stream blocks its connection
        stream = client.events(decode=True, filters=filters)
        threading.Thread(target=close_when, args=(stream, until), daemon=True).start()
        for event in stream:
            attributes, is_start = event["Actor"]["Attributes"], event["Action"] == "start"
            if attributes.get(_SERVICE) in names and (is_start or attributes.get("signal") == str(int(signal.SIGINT))):
                yield attributes[_SERVICE], not is_start
