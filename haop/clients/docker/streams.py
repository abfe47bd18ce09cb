"""Passes large data to and from programs in containers, without holding them in memory."""

import os
import socket
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from docker import APIClient
from requests import Response
from urllib3.exceptions import HTTPError, ProtocolError, ReadTimeoutError

from haop.clients.docker import engine
from haop.errors import HaopError
from haop.system.waiting import wait_until

_TAIL_BYTES = 1000


def send(answer: Response, content: Iterable[bytes]) -> None:
    """Write to the input of the program whose output is `answer`, and close it. A program that has ended says why."""
    with (
        socket.socket(fileno=os.dup(answer.raw.fileno())) as connection,
        suppress(ConnectionError),
    ):
        for chunk in content:
            connection.sendall(chunk)
        connection.shutdown(socket.SHUT_WR)


def has_only_folders(client: APIClient, container: str, folder: str) -> bool:
    """Return whether Docker shows that a container's folder has no file. It reads only up to the first one."""
    address = f"{client.base_url}/v{client.api_version}/containers/{container}/archive"
    with (
        suppress(OSError, HTTPError, tarfile.TarError),
        client.get(address, params={"path": folder}, stream=True, timeout=client.timeout) as answer,
    ):
        answer.raise_for_status()
        answer.raw.decode_content = True
        with tarfile.open(fileobj=answer.raw, mode="r|") as archive:
            return all(member.isdir() for member in archive)
    return False


def of_program(
    client: APIClient,
    container: str,
    argv: Sequence[str],
    variables: Mapping[str, str],
    *,
    source: Iterable[bytes] | None = None,
    last_words: bytes = b"",
    seconds: int | None,
) -> Iterator[bytes]:
    """Run a program in a container, and yield its output. It must print little until it has read all of `source`.

    Docker drops the output that is unread two seconds after a program's end. So a program with `last_words` waits for
    the end of its input, which comes once those words have arrived.

    Raises:
        HaopError: it has failed, or has printed nothing for so many seconds.
    """
    errors = tail = b""
    with engine.translate_errors("run a program in a container"):
        created = client.exec_create(
            container, [*argv], stdin=bool(last_words) or source is not None, environment={**variables}
        )["Id"]
        address = f"{client.base_url}/v{client.api_version}/exec/{created}/start"
        with client.post(address, json={}, stream=True, timeout=seconds) as answer:
            answer.raise_for_status()
            if source is not None:
                send(answer, source)
            try:
                with suppress(ProtocolError):  # It has ended before it had read its input.
                    for stream, chunk in engine.chunks(answer):
                        if stream != 1:
                            errors = (errors + chunk)[-_TAIL_BYTES:]
                            continue
                        yield chunk
                        tail = (tail + chunk[-_TAIL_BYTES:])[-_TAIL_BYTES:]
                        if last_words and last_words in tail:
                            send(answer, ())
            except ReadTimeoutError:
                raise HaopError(f"it has printed nothing for {seconds} s") from None
        ended = wait_until(
            lambda: None if (state := client.exec_inspect(created))["Running"] else state,
            deadline=client.timeout,
            waiting_for="a program in a container to finish",
        )
    if ended["ExitCode"] != 0:
        lines = errors.decode(errors="replace").strip().splitlines()
        reason = next((line for line in lines if "error" in line.lower()), lines[-1] if lines else "")
        raise HaopError(reason or f"it has ended with exit code {ended['ExitCode']}")
    if last_words not in tail:
        raise HaopError("its output has ended early")
