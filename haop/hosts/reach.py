"""How a host's Docker engine is reached: through its socket, which ssh forwards from another machine.

`docker -H ssh://` opens an ssh connection for each call: 465 ms, and a dead host blocks it for minutes. One forwarded
socket costs 200 ms once. ssh keeps it for some minutes after its last use, so the next command finds it open.
"""

import fcntl
import hashlib
import os
import shlex
import socket
import stat
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

from haop.errors import CommandFailed, HaopError, HostSilent, Refused
from haop.model.config.hosts import HostSpec
from haop.model.service import Endpoint
from haop.system.programs import attached, run

_SECONDS = 10.0
_OPTIONS = (
    "BatchMode=yes", "ConnectTimeout=5", "ServerAliveInterval=2", "ServerAliveCountMax=3", "ExitOnForwardFailure=yes",
    "StreamLocalBindUnlink=yes", "ControlMaster=auto", "ControlPersist=10m",
)  # fmt: skip
_KEPT = ("HOME", "SSH_AUTH_SOCK", "DOCKER_CONFIG")


def engine(host: HostSpec) -> str:
    """The address of the host's Docker engine, as the SDK wants it.

    Raises:
        HostSilent: ssh cannot connect, or does not get through to the engine; with the reason.
    """
    url = urlsplit(host.docker)
    if url.scheme != "ssh":
        return host.docker
    place = _folder() / hashlib.sha256(host.docker.encode()).hexdigest()[:16]
    forwarded = place.with_suffix(".docker")
    with place.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # two commands may begin at once
        if not _listens(forwarded):
            _forward(host, place, f"{forwarded}:{host.socket}")
            if _hangs_up(forwarded):
                raise _not_forwarded(host, place.with_suffix(".control"))
    return f"unix://{forwarded}"


def of_context(name: str) -> str:
    """The address of the engine that a context of the `docker` command names.

    Raises:
        Refused: there is none, or it is reached in a way that haop does not use.
    """
    argv = ("docker", "context", "inspect", name, "--format", "{{.Endpoints.docker.Host}}")
    try:
        address = run(argv, environment=_environment()).stdout.strip()
    except CommandFailed as error:
        raise Refused(f"no Docker context '{name}': {error.message}", hint="docker context ls") from error
    if not address.startswith(("ssh://", "unix://")):
        hint = "name its address: --host h1=ssh://ops@h1,10.0.0.1"
        raise Refused(f"the Docker context '{name}' uses {address}", hint=hint)
    return address


@contextmanager
def lent(host: HostSpec, place: Endpoint) -> Iterator[None]:
    """Let the host reach a server of this machine, on the same port of its own loopback, while the context is open.

    A connection that breaks is made again.

    Raises:
        CommandFailed: ssh cannot connect, or the port is taken there; with its message.
    """
    if not host.docker.startswith("ssh:"):
        yield
        return
    options = [word for option in (*_OPTIONS[:5], "ControlPath=none") for word in ("-o", option)]
    forward = f"127.0.0.1:{place.port}:{place.host}:{place.port}"
    argv = ("ssh", *options, "-R", forward, *_target(host), "echo ready; while sleep 60; do echo; done")
    with attached(argv, environment=_environment(), ready="ready"):
        yield


def ssh_port(host: HostSpec) -> int | None:
    """The port of its sshd, as ssh's configuration has it; None if haop reaches it without ssh."""
    if not host.docker.startswith("ssh:"):
        return None
    settings = run(("ssh", "-G", *_target(host)), environment=_environment()).stdout
    return next(int(line.split()[1]) for line in settings.splitlines() if line.startswith("port "))


def _forward(host: HostSpec, place: Path, sockets: str) -> None:
    """Have ssh forward the socket; it goes on in the background."""
    log, control = place.with_suffix(".log"), place.with_suffix(".control")
    if control.exists():  # an ssh that no longer forwards would only take note of the request
        _close(host, control)
    options = [word for option in (*_OPTIONS, f"ControlPath={control}") for word in ("-o", option)]
    # The process in the background keeps the output open: it goes to a file, and nobody waits for its end.
    argv = ("sh", "-c", 'exec "$@" >"$0" 2>&1', str(log), "ssh", *options, "-L", sockets, *_target(host), "true")
    try:
        run(argv, environment=_environment(), timeout=_SECONDS)
    except CommandFailed as error:
        lines: list[str] = []
        with suppress(OSError):
            lines = log.read_text(encoding="utf-8", errors="replace").strip().splitlines()
        reason = lines[-1] if lines else error.message
        raise HostSilent(
            f"{host.name} does not answer: {reason}", hint=f"try it: ssh {' '.join(_target(host))} docker version"
        ) from error


def _close(host: HostSpec, control: Path) -> None:
    with suppress(CommandFailed):
        run(("ssh", "-O", "exit", "-o", f"ControlPath={control}", *_target(host)), timeout=_SECONDS)


def _hangs_up(path: Path) -> bool:
    """Whether ssh closes a connection to that socket: the host decides on a forwarding only when it is used."""
    with closing(socket.socket(socket.AF_UNIX)) as link:
        link.settimeout(1)
        try:
            link.connect(str(path))
            link.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
            return not link.recv(1)
        except OSError as error:
            return not isinstance(error, TimeoutError)


def _not_forwarded(host: HostSpec, control: Path) -> HostSilent:
    """Ask Docker on the host itself: ssh reports a refusal just like a stopped engine.

    Closes the connection, because only a new one gets changed rights.
    """
    ask = f"docker -H {shlex.quote(f'unix://{host.socket}')} version >/dev/null"
    argv = ("ssh", "-o", "BatchMode=yes", "-o", f"ControlPath={control}", *_target(host), ask)
    try:
        run(argv, environment=_environment(), timeout=_SECONDS)
    except CommandFailed as error:
        return HostSilent(
            f"Docker on {host.name} does not answer: {error.message.splitlines()[-1]}",
            hint="start Docker there, and add the user of ssh to the group docker",
        )
    finally:
        _close(host, control)
    return HostSilent(
        f"the ssh server of {host.name} refuses to forward Docker's socket (see AllowStreamLocalForwarding, "
        "AllowTcpForwarding and DisableForwarding in sshd_config, and the key's options in authorized_keys)",
        hint="allow forwarding for this user",
    )


def _target(host: HostSpec) -> tuple[str, ...]:
    """Whom ssh is to reach, as its arguments."""
    url = urlsplit(host.docker)
    name = url.netloc.partition(":")[0]  # not `hostname`, which is in lower case: an alias may have capitals
    return (*(("-p", str(url.port)) if url.port else ()), "--", name)


def _environment() -> dict[str, str]:
    return {name: os.environ[name] for name in _KEPT if name in os.environ}


def _listens(path: Path) -> bool:
    """Whether ssh still forwards that socket."""
    with closing(socket.socket(socket.AF_UNIX)) as link:
        link.settimeout(1)
        try:
            link.connect(str(path))
        except OSError:
            return False
    return True


def _folder() -> Path:
    """Where the sockets are: a folder that only this user can enter, with a short path.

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
