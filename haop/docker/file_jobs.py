"""Runs a container of `file_workers` once. Its name is its lock, and Docker removes it when it ends."""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus

from docker.errors import APIError, NotFound
from urllib3.exceptions import ProtocolError

from haop.docker import engine, file_workers, temporary
from haop.docker.containers import Containers
from haop.docker.file_workers import Worker
from haop.errors import HaopError

_STOP_SECONDS = 10
_START_SECONDS = 60  # the creator of a container that does not run for so long was killed


def run(
    containers: Containers,
    worker: Worker,
    folder: str,
    files: Mapping[str, bytes],
    *,
    receive: Callable[[bytes], None],
    report: Callable[[str], None],
) -> str:
    """Run a worker with these files in one of its volumes, after any other of its name.

    `receive` gets each line of its output. Returns the last line of its standard error.
    """
    client, pending, errors = containers.client, b"", b""
    with engine.translate_errors(f"run {worker.name}"):
        created = _create_in_turn(containers, worker, report)
        try:
            file_workers.put(containers, created, folder, files)
            address = f"{client.base_url}/v{client.api_version}/containers/{created}/attach?stream=1&stdout=1&stderr=1"
            with client.post(address, stream=True, timeout=None) as answer, suppress(ProtocolError):
                answer.raise_for_status()
                client.start(created)
                for stream, chunk in engine.chunks(answer):
                    if stream != 1:
                        errors = (errors + chunk)[-1000:]
                        continue
                    *lines, pending = (pending + chunk).split(b"\n")
                    for line in lines:
                        receive(line)
        finally:
            with suppress(APIError):
                client.stop(created, timeout=_STOP_SECONDS)
            temporary.remove(client, created)
            with suppress(APIError):  # until then it holds the application's volumes
                client.wait(created, timeout=client.timeout, condition="removed")
    return errors.decode(errors="replace").strip().rpartition("\n")[2]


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
