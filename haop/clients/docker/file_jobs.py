"""Runs a container of `file_workers` once. Its name is its lock, and Docker removes it when it ends."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus

from docker.errors import APIError, NotFound
from requests import Response
from urllib3.exceptions import ProtocolError

from haop.clients.docker import engine, file_workers, streams, temporary
from haop.clients.docker.containers import Containers
from haop.clients.docker.file_workers import Worker
from haop.errors import HaopError

_STOP_SECONDS = 10
_START_SECONDS = 60  # the creator of a container that does not run for so long was killed


class RunningWorker:
    """A worker's container while it runs."""

    def __init__(self, containers: Containers, container: str, folder: str, output: Response) -> None:
        self._containers, self._container, self._folder = containers, container, folder
        self._output, self._errors = output, b""
        self.chunks = self._read()  # of its standard output, until it ends
        self.lines = self._split()  # the same output

    @property
    def last_error(self) -> str:
        """The last line that `chunks` has met on its standard error."""
        return self._errors.decode(errors="replace").strip().rpartition("\n")[2]

    def put(self, files: Mapping[str, bytes]) -> None:
        """Write further files beside its first ones, in this order."""
        file_workers.put(self._containers, self._container, self._folder, files)

    def send(self, content: Iterable[bytes]) -> None:
        """Write all of its input."""
        streams.send(self._output, content)

    def _read(self) -> Iterator[bytes]:
        with engine.translate_errors("read the output of a job"), suppress(ProtocolError):
            for stream, chunk in engine.chunks(self._output):
                if stream == 1:
                    yield chunk
                else:
                    self._errors = (self._errors + chunk)[-1000:]

    def _split(self) -> Iterator[bytes]:
        pending = b""
        for chunk in self.chunks:
            *lines, pending = (pending + chunk).split(b"\n")
            yield from lines


@contextmanager
def running(
    containers: Containers, worker: Worker, folder: str, files: Mapping[str, bytes], report: Callable[[str], None]
) -> Iterator[RunningWorker]:
    """Run a worker during the block, with these files in one of its volumes, after any other of its name."""
    client = containers.client
    with engine.translate_errors(f"run {worker.name}"):
        created = _create_in_turn(containers, worker, report)
        try:
            file_workers.put(containers, created, folder, files)
            address = f"{client.base_url}/v{client.api_version}/containers/{created}/attach"
            wanted = {"stream": 1, "stdin": int(worker.has_input), "stdout": 1, "stderr": 1}
            with client.post(address, params=wanted, stream=True, timeout=None) as answer:
                answer.raise_for_status()
                client.start(created)
                yield RunningWorker(containers, created, folder, answer)
        finally:
            with suppress(APIError):
                client.stop(created, timeout=_STOP_SECONDS)
            temporary.remove(client, created)
            with suppress(APIError):  # until then it holds the application's volumes
                client.wait(created, timeout=client.timeout, condition="removed")


def _create_in_turn(containers: Containers, worker: Worker, report: Callable[[str], None]) -> str:
    client, active_at = containers.client, time.monotonic()
    while time.monotonic() - active_at < 2 * _START_SECONDS:
        try:
            return file_workers.new_container(containers, worker, removes_itself=True)
        except APIError as error:
            if error.status_code != HTTPStatus.CONFLICT:
                raise
        report("wait for the job that is running")
        with suppress(NotFound):
            found = client.inspect_container(worker.name)
            if found["State"]["Running"]:
                active_at = time.monotonic()
            elif found["State"]["Status"] != "created" or time.monotonic() - active_at > _START_SECONDS:
                temporary.remove(client, found["Id"])
        time.sleep(0.5)
    raise HaopError(f"the container {worker.name} is in the way", hint=f"docker rm --force {worker.name}")
