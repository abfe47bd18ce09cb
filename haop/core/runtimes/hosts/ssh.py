"""Connects to a host's Docker engine through ssh, and finds the source addresses that the host sees.

`docker -H ssh://` opens an ssh connection for each call: 465 ms, and a dead host blocks it for minutes. One forwarded
socket costs 200 ms once. ssh keeps it for some minutes after its last use, so the next command finds it open.
"""

import atexit
import hashlib
import os
import re
import shlex
import socket
import stat
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from urllib.parse import urlsplit

from haop.errors import CommandFailed, HaopError, HostUnreachable, Refused
from haop.model.config.hosts import HostSpec, is_address
from haop.model.service import Endpoint
from haop.system.programs import run, supervised
from haop.system.ssh_command import Destination, environment

_SECONDS = 10.0
_CONNECT = ("ConnectTimeout=5",)
_FORWARDING = (*_CONNECT, "ServerAliveInterval=2", "ServerAliveCountMax=3", "ExitOnForwardFailure=yes")
_SHARED = (*_FORWARDING, "StreamLocalBindUnlink=yes", "ControlMaster=auto", "ControlPersist=10m")

_ANY_PORT = 9  # nothing is sent
# Prints the client's address, then the route to each argument.
_SOURCES_SCRIPT = (
    'echo "client $SSH_CONNECTION"; PATH=$PATH:/usr/sbin:/sbin; for peer; do '
    'found=$(getent ahostsv4 "$peer" | head -n 1); found=${found%% *}; ip -o route get "${found:-$peer}"; done; true'
)


def engine(host: HostSpec) -> str:
    """Return the address of the host's Docker engine, as the SDK wants it.

    Raises:
        HostUnreachable: ssh cannot connect, or does not get through to the engine; with the reason.
    """
    from filelock import FileLock  # noqa: PLC0415 - the commands of other runtimes load this module, too

    url = urlsplit(host.docker)
    if url.scheme != "ssh":
        return host.docker
    base_path = _base_path(host)
    forwarded = base_path.with_suffix(".docker")
    with FileLock(base_path.with_suffix(".lock")):  # two commands may start at once
        if not _listens(forwarded):
            _forward(host, base_path, f"{forwarded}:{host.socket}")
            if _closes_connection(forwarded):
                raise _not_forwarded(host, base_path.with_suffix(".control"))
    return f"unix://{forwarded}"


def of_context(name: str) -> str:
    """Return the engine address of a Docker context.

    Raises:
        Refused: there is no such context, or it uses neither ssh nor a Unix socket.
    """
    argv = ("docker", "context", "inspect", name, "--format", "{{.Endpoints.docker.Host}}")
    try:
        address = run(argv, environment=environment("DOCKER_CONFIG")).stdout.strip()
    except CommandFailed as error:
        raise Refused(f"no Docker context '{name}': {error.message}", hint="docker context ls") from error
    if not address.startswith(("ssh://", "unix://")):
        hint = "name its address: --host h1=ssh://ops@h1,10.0.0.1"
        raise Refused(f"the Docker context '{name}' uses {address}", hint=hint)
    return address


@contextmanager
def reverse_tunnel(host: HostSpec, server: Endpoint) -> Iterator[None]:
    """Let the host reach a server of this machine, on the same port of its own loopback, while the context is open.

    A broken connection is reopened.

    Raises:
        CommandFailed: ssh cannot connect, or the port is taken there; with its message.
    """
    if not host.docker.startswith("ssh:"):
        yield
        return
    forward = f"127.0.0.1:{server.port}:{server.host}:{server.port}"
    script = "echo ready; while sleep 60; do echo; done"
    argv = _destination(host).command(script, options=_FORWARDING, flags=("-R", forward))
    with ExitStack() as opened:
        try:
            opened.enter_context(supervised(argv, environment=environment(), ready="ready"))
        except CommandFailed as error:
            raise CommandFailed(
                f"port {server.port} cannot be forwarded to {host.name}: {error.message}",
                hint=f"that port must be free on {host.name}, and its sshd must have AllowTcpForwarding yes; "
                "on a former follower, run haop down in its folder",
            ) from error
        yield


def is_this_machine(host: HostSpec) -> bool:
    """Return whether haop runs on that host, also if it reaches its Docker engine through ssh."""
    addresses = resolved(host.address)
    return not host.docker.startswith("ssh:") or bool(routed(addresses) & addresses)


def local_end(host: HostSpec, server: Endpoint) -> Endpoint:
    """Return an address for this machine that leads to a server as the host reaches it, until haop exits.

    Raises:
        HostUnreachable, CommandFailed: ssh cannot connect, or cannot forward.
    """
    if is_this_machine(host):
        return server
    engine(host)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        free = int(probe.getsockname()[1])
    control = _base_path(host).with_suffix(".control")
    forward = f"127.0.0.1:{free}:{server.host}:{server.port}"

    def cancel() -> None:
        with suppress(CommandFailed):
            _run(_destination(host).request(control, "cancel", "-L", forward))

    _run(_destination(host).request(control, "forward", "-L", forward))
    atexit.register(cancel)
    return Endpoint("127.0.0.1", free)


def ssh_port(host: HostSpec) -> int | None:
    """Return the port of the host's sshd, from ssh's configuration; None if haop reaches the host without ssh."""
    if not host.docker.startswith("ssh:"):
        return None
    return int(_destination(host).settings()["port"])


def free_disk(host: HostSpec, folder: str) -> int | None:
    """Return the free bytes of the file system that has this folder of the host.

    Returns None if the user of ssh cannot see it.
    """
    control, command = _base_path(host).with_suffix(".control"), shlex.join(("df", "-Pk", folder))
    argv = _destination(host).command(command, control=control)
    try:
        output = _run(argv)
    except CommandFailed:
        return None
    found = re.search(r" (\d+) +\d+% ", output)  # the names of the device and the mount point may have spaces
    return int(found[1]) * 1024 if found else None


def _forward(host: HostSpec, base_path: Path, sockets: str) -> None:
    """Forward the socket; ssh keeps running in the background."""
    log, control = base_path.with_suffix(".log"), base_path.with_suffix(".control")
    if control.exists():  # a control master that no longer forwards would accept the request without effect
        _close(host, control)
    command = _destination(host).command("true", options=_SHARED, flags=("-L", sockets), control=control)
    # The background process keeps its output open. Redirect it to a file, so that haop does not wait for EOF.
    argv = ("sh", "-c", 'exec "$@" >"$0" 2>&1', str(log), *command)
    try:
        _run(argv)
    except CommandFailed as error:
        lines: list[str] = []
        with suppress(OSError):
            lines = log.read_text(encoding="utf-8", errors="replace").strip().splitlines()
        reason = lines[-1] if lines else error.message
        raise HostUnreachable(
            f"{host.name} does not answer: {reason}",
            hint=f"try it: {_destination(host).command_for_hint('docker version')}",
        ) from error


def _close(host: HostSpec, control: Path) -> None:
    with suppress(CommandFailed):
        _run(_destination(host).request(control, "exit"))


def _closes_connection(path: Path) -> bool:
    """Return whether ssh closes a connection to that socket: the host decides on a forwarding only when it is used."""
    with closing(socket.socket(socket.AF_UNIX)) as connection:
        connection.settimeout(1)
        try:
            connection.connect(str(path))
            connection.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
            return not connection.recv(1)
        except OSError as error:
            return not isinstance(error, TimeoutError)


def _not_forwarded(host: HostSpec, control: Path) -> HostUnreachable:
    """Return the error for a Docker socket that ssh does not forward.

    Ask Docker on the host itself: ssh reports a refusal just like a stopped engine.

    Closes the connection, because changed permissions apply only to a new one.
    """
    command = f"docker -H {shlex.quote(f'unix://{host.socket}')} version >/dev/null"
    argv = _destination(host).command(command, control=control)
    try:
        _run(argv)
    except CommandFailed as error:
        return HostUnreachable(
            f"Docker on {host.name} does not answer: {error.message.splitlines()[-1]}",
            hint="start Docker there, and add the user of ssh to the group docker",
        )
    finally:
        _close(host, control)
    return HostUnreachable(
        f"the ssh server of {host.name} refuses to forward Docker's socket (see AllowStreamLocalForwarding, "
        "AllowTcpForwarding and DisableForwarding in sshd_config, and the key's options in authorized_keys)",
        hint="allow forwarding for this user",
    )


def _destination(host: HostSpec) -> Destination:
    url = urlsplit(host.docker)
    name = url.netloc.partition(":")[0]  # not `hostname`, which is in lower case: an alias may have capitals
    return Destination(name, url.port)


def _run(argv: Sequence[str]) -> str:
    return run(argv, environment=environment(), timeout=_SECONDS).stdout


def _listens(path: Path) -> bool:
    """Return whether ssh still forwards that socket."""
    with closing(socket.socket(socket.AF_UNIX)) as connection:
        connection.settimeout(1)
        try:
            connection.connect(str(path))
        except OSError:
            return False
    return True


def _base_path(host: HostSpec) -> Path:
    return _folder() / hashlib.sha256(host.docker.encode()).hexdigest()[:16]


def _folder() -> Path:
    """Return the folder for the sockets: only this user can enter it, and its path is short.

    Raises:
        HaopError: it belongs to another user.
    """
    base = os.environ.get("XDG_RUNTIME_DIR") or tempfile.gettempdir()
    folder = Path(base, f"haop-{os.getuid()}")
    folder.mkdir(mode=0o700, exist_ok=True)
    found = folder.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid() or found.st_mode & 0o077:
        raise HaopError(f"{folder} is not a folder of this user alone", hint="check who made it, and remove it")
    return folder


def resolved(address: str) -> set[str]:
    """Return the IP addresses of a host; none if its name is unknown here. A host with a name listens on IPv4 only."""
    if is_address(address):
        return {address}
    try:
        return {str(found[4][0]) for found in socket.getaddrinfo(address, None, socket.AF_INET)}
    except OSError:
        return set()


def routed(addresses: Iterable[str]) -> set[str]:
    """Return this machine's source addresses for these destinations; NAT may change them on the way."""
    found = set()
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as connection:
            connection.connect((address, _ANY_PORT))
            found.add(connection.getsockname()[0])
    return found


def source_addresses(host: HostSpec, peers: Iterable[str]) -> tuple[set[str], set[str]]:
    """Return the addresses of this machine as the host sees them, and those from which the host connects to its peers.

    Only the host's sshd knows this machine's address after NAT. If ssh takes another route (a proxy or jump host), the
    local routing table decides; if a direct ssh connection fails, no address of this machine is returned.
    """
    own = resolved(host.address)
    if not host.docker.startswith("ssh:"):
        return routed(own), own | routed(address for peer in peers for address in resolved(peer))
    destination, direct, output = _destination(host), False, ""
    script = shlex.join(("sh", "-c", _SOURCES_SCRIPT, "sh", *peers))
    with suppress(CommandFailed):
        direct = is_direct(destination.settings(), own)
        flags = []
        if direct:
            flags.append("-6" if ":" in host.address else "-4")
        # Not on the shared connection, which may have been opened from a former address.
        output = _run(destination.command(script, options=_CONNECT, flags=flags))
    if not direct:
        operator = routed(own)
    elif output:
        operator = _addresses_after("client", output) or routed(own)
    else:
        operator = set()
    return operator, own | _addresses_after("src", output)


def is_direct(settings: Mapping[str, str], addresses: set[str]) -> bool:
    """Return whether ssh connects directly to one of these addresses, according to its settings."""
    return not {"proxyjump", "proxycommand"} & settings.keys() and bool(resolved(settings["hostname"]) & addresses)


def _addresses_after(word: str, output: str) -> set[str]:
    """Return the IP addresses that follow a word.

    >>> _addresses_after("src", "10.0.0.2 dev eth0 src 10.0.0.1 uid 0 src nothing")
    {'10.0.0.1'}
    """
    return {second for first, second in pairwise(output.split()) if first == word and is_address(second)}
