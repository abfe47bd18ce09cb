"""Reports exits of containers: from pidfds if their processes are visible, else from Docker's event stream."""

import os
import select
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from queue import Empty, Queue
from typing import Any

import requests
from docker.errors import DockerException

from haop.clients.docker import kernel
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import connect
from haop.model.service import ENDED, Exit, Problem

_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_EVENTS = ["start", "die", "oom", "destroy"]
_RECONNECT_SECONDS = 0.5
_CHECK_SECONDS = 0.5  # how often the stop event is checked
_LINGER_SECONDS = 10.0  # the same in threads that are not waited for


def exits(containers: Containers, project: str, names: Sequence[str], until: threading.Event) -> Iterator[Exit]:
    """Yield the exits of the services' containers as they happen, for `Runtime.exits`."""
    observer = _Observer(containers, project, names, until)
    threading.Thread(target=observer.run, daemon=True, name="container events").start()
    while not until.is_set():
        with suppress(Empty):
            item = observer.queue.get(timeout=_CHECK_SECONDS)
            if isinstance(item, Exception):
                raise item
            yield item


class _Observer:
    """Reads Docker's events, and waits for the containers' init processes to exit."""

    def __init__(self, containers: Containers, project: str, names: Sequence[str], until: threading.Event) -> None:
        self.queue: Queue[Exit | Exception] = Queue()
        self._containers = containers
        self._names = names
        self._until = until
        # Not "oom" alone: the kernel may kill one session, and the server keeps running.
        self._filters = {"label": [f"{_PROJECT}={project}"], "event": _EVENTS}
        self._oom: set[str] = set()
        self._watched: dict[str, object] = {}  # by service: a token for the start that a pidfd watches
        self._reported: set[str] = set()  # exits that the kernel has reported, and Docker has not yet
        self._exit_times: dict[str, float] = {}  # by service: when the kernel reported the last exit
        self._lock = threading.Lock()

    def run(self) -> None:
        """Queue exits until the stop event is set. An exception is queued, too."""
        try:
            self._read()
        except Exception as error:  # noqa: BLE001 - raised where the exits are read
            self.queue.put(error)

    def _read(self) -> None:
        since, running = _now(), self._running()
        while not self._until.is_set():
            client = connect()  # a separate connection, because a stream blocks it
            # From the exact time of the last check: a container may exit and restart before the stream starts.
            stream = client.events(decode=True, since=since, filters=self._filters)  # type: ignore[call-overload]
            closer = threading.Thread(target=close_when, args=(stream, self._until), daemon=True)
            closer.start()
            try:
                # Containers that exited between two streams, or while Docker was down.
                now_running = self._running()
                for name in running.keys() - now_running.keys():
                    self._report(name, "it is not running")
                for name, container in now_running.items():
                    self._watch_exit(name, container)
                for event in stream:
                    self._handle_event(event)
            except DockerException, requests.RequestException, OSError, ValueError:
                pass  # Docker was stopped; the next stream reports the exits, or fails
            finally:
                since, running = _now(), {} if self._until.is_set() else self._running()
                client.close()
            self._until.wait(_RECONNECT_SECONDS)

    def _running(self) -> Mapping[str, Mapping[str, Any]]:
        found = ((name, self._containers.inspect(name)) for name in self._names)
        return {name: container for name, container in found if container and container["State"]["Running"]}

    def _handle_event(self, event: Mapping[str, Any]) -> None:
        attributes, action = event["Actor"]["Attributes"], event["Action"]
        if (name := attributes.get(_SERVICE, "")) not in self._names:
            return
        if action == "start":
            with self._lock:
                self._reported.discard(name)
            self._oom.discard(name)
            if container := self._containers.inspect(name):
                self._watch_exit(name, container)
        elif action == "oom":
            self._oom.add(name)
            if name in self._exit_times:  # Docker may send this event after the exit
                self.queue.put(Exit(name, self._exit_times[name], Problem.OUT_OF_MEMORY, already_reported=True))
        elif action == "destroy":
            self._report(name, "the container was removed")
        else:
            killed = f", {Problem.OUT_OF_MEMORY}" if name in self._oom else ""
            self._oom.discard(name)
            self._report(name, f"exit code {attributes.get('exitCode', 'unknown')}{killed}")

    def _report(self, name: str, reason: str) -> None:
        """Queue an exit from Docker's events; the kernel may have reported it already."""
        with self._lock:
            self._watched.pop(name, None)
            reported = name in self._reported
            self._reported.discard(name)
        self.queue.put(Exit(name, self._exit_times[name] if reported else time.monotonic(), reason, reported))

    def _watch_exit(self, name: str, container: Mapping[str, Any]) -> None:
        """Watch a running container's init process through a pidfd."""
        if (descriptor := kernel.init_pidfd(container)) is None:
            return
        start = object()
        with self._lock:
            self._watched[name] = start
        thread = threading.Thread(target=self._wait, args=(name, start, descriptor), daemon=True, name=f"end of {name}")
        thread.start()

    def _wait(self, name: str, start: object, descriptor: int) -> None:
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        exited = False
        while not exited and not self._until.is_set():
            exited = bool(poll.poll(_LINGER_SECONDS * 1000))
        os.close(descriptor)
        with self._lock:
            if not exited or self._watched.get(name) is not start:
                return  # Docker was faster
            del self._watched[name]
            self._reported.add(name)
            self._exit_times[name] = time.monotonic()
        self.queue.put(Exit(name, self._exit_times[name], ENDED))


def _now() -> str:
    """Return the current time in the format of Docker's API."""
    return f"{time.time():.6f}"


def close_when(stream: Any, until: threading.Event) -> None:
    until.wait()
    with suppress(OSError):  # Docker has closed it
        stream.close()
