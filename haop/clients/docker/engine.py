"""The Docker client: connects as the `docker` command does, translates its errors, runs programs in containers."""

import logging
import os
import re
import socket
import struct
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import docker
import requests
from docker import APIClient
from docker.context import ContextAPI
from docker.errors import APIError, DockerException, NotFound
from docker.utils import kwargs_from_env
from requests import Response
from urllib3.exceptions import ReadTimeoutError

from haop.clients.docker import clients, port_errors
from haop.errors import DeadlineExceeded, HaopError, HostUnreachable, Refused
from haop.model.hint import only_up
from haop.system.clock import SYSTEM_CLOCK, Clock
from haop.system.progress import Work
from haop.system.waiting import NO_LIMIT_SECONDS, WorkProbe, wait_for_call, wait_until

_LOG = logging.getLogger(__name__)
# API 1.41 is that of Docker 20.10, the oldest version in Debian 12 and Ubuntu 22.04.
_OLDEST_API = (1, 41)
_OLDEST_PODMAN = [5, 1]
_MAPPED_USERS = 65536
_SECONDS = 60
_RETRY_SECONDS = 10
_LOOPBACK = {"localhost", "127.0.0.1", "::1"}
_NO_POOL = re.compile(r"non-overlapping IPv4 address pool|address pools have been fully subnetted|find free subnet")
_NOT_RUNNING = "start Docker, or install it: https://docs.docker.com/engine/install/"

_HEADER = struct.Struct(">BxxxL")  # stream of the next chunk (1 stdout, 2 stderr), its size in bytes


def connect(at: str | None = None, seconds: int = _SECONDS) -> docker.APIClient:
    """Return a client of a Docker engine.

    Args:
        at: the address of an engine; None: the `docker` command's (DOCKER_HOST, DOCKER_CONTEXT, current context).
        seconds: the timeout of each request.

    Raises:
        Refused: Docker does not answer, refuses the connection, or is too old.
    """
    address = at or "the default address"
    try:
        parameters = {"base_url": at} if at else _parameters()
        address = str(parameters.get("base_url") or address)
        if not at:
            _require_local(address)
        _check_socket(address)
        client = docker.APIClient(**parameters, version="auto", timeout=seconds)
        clients.register(client)
        # A socket needs no proxy and no .netrc. The search for them takes a quarter of each request.
        client.trust_env = not client.base_url.startswith("http+docker://")
        if tuple(int(part) for part in client.api_version.split(".")) >= _OLDEST_API:
            return client
        version = client.version()["Version"]
    except (DockerException, requests.RequestException, OSError) as error:
        raise _connection_error(address, error) from error
    raise Refused(f"Docker {version} is too old", hint="haop needs 20.10 or newer: upgrade Docker")


def podman_version(client: APIClient) -> str | None:
    """Return the version of Podman; None if the engine is Docker."""
    with translate_errors("ask Docker for its version"):
        components = client.version().get("Components") or ()
    return next((str(each["Version"]) for each in components if "Podman" in each.get("Name", "")), None)


def require_capable(client: APIClient, *, needs_host_network: bool = False) -> None:
    """Refuse an engine on which haop's containers cannot work, or whose API cannot fence a node by its restart policy.

    Raises:
        Refused: with the reason.
    """
    with translate_errors("ask Docker for its settings"):
        facts = client.info()
    if problem := remapping_problem(facts, os.geteuid(), needs_host_network=needs_host_network):
        raise Refused(
            f"Docker runs with userns-remap: {problem}",
            hint="use a Docker without userns-remap. If you remove it from /etc/docker/daemon.json, Docker no longer "
            "shows its present containers and volumes: pg_dump your data first",
        )
    if (found := podman_version(client)) and [int(each) for each in re.findall(r"\d+", found)[:2]] < _OLDEST_PODMAN:
        hint = "haop needs Podman 5.1 or newer, or Docker"
        raise Refused(f"Podman {found} cannot change the restart policy of a container", hint=hint)


def remapping_problem(facts: Mapping[str, Any], user: int, *, needs_host_network: bool) -> str | None:
    """Return why userns-remap keeps haop's containers from working for a user; `facts` are those of `docker info`."""
    if "name=userns" not in (facts.get("SecurityOptions") or ()):
        return None
    if needs_host_network:
        return "the backup service needs the machine's network, which Docker then refuses to share"
    # Docker names its folder after the IDs that a container's root has on the machine.
    root = re.search(r"/(\d+)\.\d+$", facts["DockerRootDir"])
    is_unmapped = root and not 0 <= user - int(root[1]) < _MAPPED_USERS
    return "haop's containers cannot read the private files of your project" if is_unmapped else None


@contextmanager
def translate_errors(what: str) -> Iterator[None]:
    """Turn Docker's errors in the block into a `HaopError`: "cannot kill db1: ..."."""
    started = time.monotonic()
    try:
        yield
        _LOG.debug("docker: %s  %.3f s", what, time.monotonic() - started)
    except NotFound as error:
        raise HaopError(
            f"cannot {what}: {_message(error)}", hint=only_up("create what is missing"), output=_message(error)
        ) from error
    except (requests.ConnectionError, requests.Timeout, ReadTimeoutError) as error:
        raise HostUnreachable(
            f"cannot {what}: Docker does not answer any more", hint="check Docker: docker info"
        ) from error
    except (DockerException, requests.RequestException) as error:
        answer = _message(error)
        hint = "check Docker: docker info"
        if "no space left on device" in answer:
            hint = "make room on Docker's disk; see what uses it: docker system df"
        hint = address_pool_hint(answer) or hint
        kind = port_errors.classify(answer) or HaopError
        raise kind(f"cannot {what}: {answer}", hint=hint, output=answer) from error


def address_pool_hint(answer: str) -> str | None:
    """Return the remedy if Docker's answer says that it has no addresses left for a new network; else None."""
    if not _NO_POOL.search(answer):
        return None
    return (
        "a cluster needs two networks: remove unused ones with docker network prune; or add ranges to "
        "default-address-pools in /etc/docker/daemon.json, and restart Docker"
    )


def with_retries[T](call: Callable[[], T], clock: Clock = SYSTEM_CLOCK) -> T:
    """Call Docker, and retry for some seconds after a server error.

    While a container stops, requests fail with many different errors; a moment later Docker knows that it has stopped.
    Pausing also fails at times, while a container's processes start others too fast.

    Raises:
        APIError: Docker refuses the request, or keeps failing.
    """
    failures: list[APIError] = []

    def answer() -> tuple[T] | None:
        try:
            return (call(),)
        except APIError as error:
            if not error.is_server_error():
                raise
            failures.append(error)
            return None

    try:
        (result,) = wait_until(
            answer, deadline=_RETRY_SECONDS, pause=0.05, waiting_for="an answer of Docker", clock=clock
        )
    except DeadlineExceeded:
        raise failures[-1] from None
    return result


def stop_container(client: APIClient, container: str, name: str, seconds: int, progress: WorkProbe | None) -> None:
    """Send the stop signal to the container with this ID, and SIGKILL after so many seconds without progress."""
    if not progress:
        client.stop(container, timeout=seconds)
        return

    def uncertain() -> list[Work]:
        """Return the progress, marked as uncertain.

        A server that has not got the signal goes on replaying and writing.
        """
        return [replace(work, uncertain=True) for work in progress()]

    try:
        stop = partial(client.stop, container, timeout=NO_LIMIT_SECONDS)
        wait_for_call(stop, deadline=seconds, waiting_for=f"{name} to stop", progress=uncertain)
    except DeadlineExceeded:
        client.stop(container, timeout=0)


def socket_path() -> str | None:
    """Return the path of the socket through which `connect` reaches Docker; None if it uses the network."""
    _, separator, path = str(_parameters().get("base_url")).partition("unix://")
    return path if separator else None


def _parameters() -> dict[str, Any]:
    if os.environ.get("DOCKER_HOST"):
        return dict(kwargs_from_env())
    try:
        context = ContextAPI.get_context(os.environ.get("DOCKER_CONTEXT") or None)
    except Exception as error:  # docker-py raises a plain Exception if a context file is broken
        raise Refused(f"cannot read the Docker contexts: {_message(error)}", hint="docker context ls") from error
    if context is None:
        raise Refused(f"there is no Docker context '{os.environ.get('DOCKER_CONTEXT')}'", hint="docker context ls")
    return {"base_url": context.Host, "tls": context.TLSConfig}


def _require_local(address: str) -> None:
    """Refuse a remote Docker: haop connects to ports on 127.0.0.1 and uses files of this machine."""
    url = urlsplit(address)
    if url.scheme == "ssh" or (url.scheme in {"tcp", "http", "https"} and url.hostname not in _LOOPBACK):
        raise Refused(
            f"Docker at {address} is on another machine",
            hint="run haop on that machine, or choose a local context: docker context ls",
        )


def _check_socket(address: str) -> None:
    """Fail if nothing listens on a local socket, with the kernel's reason: the SDK would wrap it in a long message."""
    _, separator, path = address.partition("unix://")
    if separator:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_SECONDS)
            connection.connect(path)


def _connection_error(address: str, error: Exception) -> Refused:
    if isinstance(error, PermissionError):
        hint = (
            "join the group that owns the socket: sudo usermod -aG docker $USER, then log in again; or run haop as "
            "root in a folder that belongs to root"
        )
        return Refused(f"no permission to connect to Docker at {address}", hint=hint)
    named = f"DOCKER_HOST is {address}: correct or unset it; or " if os.environ.get("DOCKER_HOST") == address else ""
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return Refused(f"Docker does not answer at {address}", hint=named + _NOT_RUNNING)
    return Refused(f"Docker does not answer at {address}: {_message(error)}", hint=named + _NOT_RUNNING)


def _message(error: Exception) -> str:
    """Return Docker's error message in one line."""
    text = error.explanation if isinstance(error, APIError) and error.explanation else str(error)
    return " ".join(str(text).split())


def chunks(answer: Response) -> Iterator[tuple[int, bytes]]:
    """Demultiplex the output of a program in a container: yields the stream (1 stdout, 2 stderr) and the bytes."""
    while head := answer.raw.read(_HEADER.size):
        stream, size = _HEADER.unpack(head)
        yield stream, answer.raw.read(size)


class ExecResult(NamedTuple):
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
    seconds: int | None = None,
    receive: Callable[[bytes], None] | None = None,
) -> ExecResult:
    """Run a program in a container and wait for it.

    The SDK's own `exec_start` loses output that arrives together with the response headers: the first bytes, or all
    output of a fast program (docker-py issue 3332).

    Args:
        client: the Docker client.
        container: the ID of a running container.
        argv: the program and its arguments; other users of the machine can see them.
        user: the user who runs it; "" for the container's own user.
        variables: additions to its environment.
        seconds: how long it may print nothing; None: the client's timeout.
        receive: gets its stdout as it arrives, which is then not in the result.

    Raises:
        APIError, RequestException: Docker refuses the request.
        DeadlineExceeded: the program printed nothing for too long.
    """
    exec_id = client.exec_create(container, list(argv), user=user, environment=dict(variables or {}))["Id"]
    address = f"{client.base_url}/v{client.api_version}/exec/{exec_id}/start"
    output = {1: bytearray(), 2: bytearray()}
    timeout = seconds or client.timeout
    with client.post(address, json={}, stream=True, timeout=timeout) as answer:
        answer.raise_for_status()
        try:
            for stream, chunk in chunks(answer):
                if receive and stream == 1:
                    receive(chunk)
                else:
                    output[stream] += chunk
        except ReadTimeoutError:
            raise DeadlineExceeded(f"{argv[0]} in a container did not finish within {timeout} s") from None
    # Docker may send the last output a moment before it knows the exit code.
    result = wait_until(
        lambda: None if (state := client.exec_inspect(exec_id))["Running"] else state,
        deadline=client.timeout,
        pause=0.02,
        waiting_for=f"{argv[0]} to finish",
    )
    return ExecResult(result["ExitCode"], output[1].decode(errors="replace"), output[2].decode(errors="replace"))


def architecture(client: APIClient) -> str:
    """Return the processor architecture of the engine's machine, such as amd64."""
    with translate_errors("ask Docker for its version"):
        return str(client.version()["Arch"])
