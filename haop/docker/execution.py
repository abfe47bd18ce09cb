"""Runs programs in a running container and collects their output."""

import struct
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from docker import APIClient
from requests import Response
from urllib3.exceptions import ReadTimeoutError

from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until

_HEADER = struct.Struct(">BxxxL")  # stream of the next chunk (1 stdout, 2 stderr), its size in bytes


def chunks(answer: Response) -> Iterator[tuple[int, bytes]]:
    """What a program in a container prints, as it comes: the stream (1 stdout, 2 stderr), and the bytes."""
    while head := answer.raw.read(_HEADER.size):
        stream, size = _HEADER.unpack(head)
        yield stream, answer.raw.read(size)


class Ended(NamedTuple):
    """The result of a program that has finished."""

    code: int
    out: str
    err: str


def run_inside(
    client: APIClient,
    container: str,
    argv: Sequence[str],
    *,
    user: str = "",
    variables: Mapping[str, str] | None = None,
) -> Ended:
    """Run a program in a container and wait for it.

    The SDK's own `exec_start` loses output that arrives together with the response headers: the first bytes, or all
    output of a fast program (docker-py issue 3332).

    Args:
        client: the Docker client.
        container: the ID of a running container.
        argv: the program and its arguments; other users of the machine can see them.
        user: the user who runs it; "" for the container's own user.
        variables: additions to its environment.

    Raises:
        APIError, RequestException: Docker refuses the request.
        DeadlineExceeded: the program printed nothing during the client's timeout.
    """
    made = client.exec_create(container, list(argv), user=user, environment=dict(variables or {}))["Id"]
    address = f"{client.base_url}/v{client.api_version}/exec/{made}/start"
    output: dict[int, bytes] = {1: b"", 2: b""}
    with client.post(address, json={}, stream=True, timeout=client.timeout) as answer:
        answer.raise_for_status()
        try:
            for stream, piece in chunks(answer):
                output[stream] += piece
        except ReadTimeoutError:
            raise DeadlineExceeded(f"{argv[0]} in a container did not finish within {client.timeout} s") from None
    # Docker may send the last output a moment before it knows the exit code.
    ended = wait_until(
        lambda: None if (state := client.exec_inspect(made))["Running"] else state,
        deadline=client.timeout,
        pause=0.02,
        waiting_for=f"{argv[0]} to finish",
    )
    return Ended(ended["ExitCode"], output[1].decode(errors="replace"), output[2].decode(errors="replace"))
