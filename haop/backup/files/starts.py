"""Records when the containers of a stack first start.

Docker overwrites that time at each restart, and forgets a container of `docker compose run --rm` altogether.
"""

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from haop.application.stack import Stack
from haop.backup.files.records import STARTS, Start
from haop.clients.docker import engine
from haop.errors import HaopError

_COMPOSE = "com.docker.compose"
_MOST_STARTS = 200
_RECONNECT_SECONDS = 5.0


def events(until: threading.Event) -> Iterator[Mapping[str, Any]]:
    """Yield Docker's event for each start of a container of Compose, until the event is set."""
    since = time.time()
    while not until.is_set():
        with suppress(HaopError):  # Other threads report a Docker that does not answer.
            for event in _events_since(since, until):
                since = event["timeNano"] / 1e9
                yield event
        until.wait(_RECONNECT_SECONDS)


def _events_since(since: float, until: threading.Event) -> Iterator[Mapping[str, Any]]:
    filters = {"type": "container", "event": "start", "label": f"{_COMPOSE}.oneoff"}
    with closing(engine.connect()) as client, engine.translate_errors("follow the starts of containers"):
        stream = client.events(since=int(since), filters=filters, decode=True)

        def close_at_end() -> None:
            until.wait()
            with suppress(OSError, AttributeError):  # The stream has ended before.
                stream.close()

        threading.Thread(target=close_at_end, name="end of container starts", daemon=True).start()
        yield from stream


def record(event: Mapping[str, Any], stack: Stack, records: Path) -> None:
    """Record an event if it is the first start of a container of the stack.

    A container of `docker compose run` counts only if its image is not deployed yet, because cron may start thousands.
    """
    labels, known = event["Actor"]["Attributes"], STARTS.read_if_intact(records) or ()
    start = Start(
        at=event["timeNano"] / 1e9,
        container=event["Actor"]["ID"],
        service=labels.get(f"{_COMPOSE}.service", ""),
        image=labels.get(f"{_COMPOSE}.image", ""),
        is_one_off=labels[f"{_COMPOSE}.oneoff"] == "True",
    )
    if labels.get(f"{_COMPOSE}.project") != stack.project.name or any(
        old.container == start.container for old in known
    ):
        return
    if start.is_one_off and any(
        start.image in {listed["ImageID"], listed["Labels"].get(f"{_COMPOSE}.image")} and listed["Created"] < start.at
        for listed in stack.observe().containers
    ):
        return
    STARTS.write(records, (*known[-_MOST_STARTS:], start))
