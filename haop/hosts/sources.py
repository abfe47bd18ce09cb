"""The addresses from which connections reach a host: often not those that `haop.toml` or this machine knows."""

import shlex
import socket
from collections.abc import Iterable
from contextlib import suppress
from itertools import pairwise
from os import environ
from urllib.parse import urlsplit

from haop.errors import CommandFailed
from haop.model.config.hosts import HostSpec, is_address
from haop.system.programs import run

_SECONDS = 10.0
_ANY_PORT = 9  # nothing is sent
# A connection of its own: a shared one may have begun at a former address.
_OPTIONS = ("-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "-o", "ControlPath=none")
# Prints the client's address, then the route to each argument.
_ASK = (
    'echo "client $SSH_CONNECTION"; PATH=$PATH:/usr/sbin:/sbin; for peer; do '
    'found=$(getent ahostsv4 "$peer" | head -n 1); found=${found%% *}; ip -o route get "${found:-$peer}"; done; true'
)


def resolved(address: str) -> set[str]:
    """The IP addresses of a host; none if its name is unknown here. A host with a name listens on IPv4 only."""
    if is_address(address):
        return {address}
    try:
        return {str(found[4][0]) for found in socket.getaddrinfo(address, None, socket.AF_INET)}
    except OSError:
        return set()


def routed(addresses: Iterable[str]) -> set[str]:
    """The addresses with which this machine sends to those; NAT may change them on the way."""
    found = set()
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as link:
            link.connect((address, _ANY_PORT))
            found.add(link.getsockname()[0])
    return found


def seen_by(host: HostSpec, peers: Iterable[str]) -> tuple[set[str], set[str]]:
    """The addresses of this machine as the host sees them, and those from which the host connects to its peers.

    Only its sshd knows what NAT makes of this machine's address. If ssh takes another way, the routes here decide;
    if it fails, there is none.
    """
    own = resolved(host.address)
    if not host.docker.startswith("ssh:"):
        return routed(own), own | routed(address for peer in peers for address in resolved(peer))
    target, direct, printed = f"ssh://{urlsplit(host.docker).netloc}", False, ""
    kept = {name: environ[name] for name in ("HOME", "SSH_AUTH_SOCK") if name in environ}
    with suppress(CommandFailed):
        direct = is_direct(run(("ssh", "-G", "--", target), environment=kept).stdout, own)
        family = ("-6" if ":" in host.address else "-4",) if direct else ()
        argv = ("ssh", *_OPTIONS, *family, "--", target, shlex.join(("sh", "-c", _ASK, "sh", *peers)))
        printed = run(argv, environment=kept, timeout=_SECONDS).stdout
    operator = set() if direct and not printed else (direct and after("client", printed)) or routed(own)
    return operator, own | after("src", printed)


def is_direct(settings: str, addresses: set[str]) -> bool:
    """Whether ssh, with what `ssh -G` prints, takes the same way as a connection to one of these addresses."""
    values = dict(line.partition(" ")[::2] for line in settings.splitlines())
    return not {"proxyjump", "proxycommand"} & values.keys() and bool(resolved(values["hostname"]) & addresses)


def after(word: str, printed: str) -> set[str]:
    """The IP addresses that follow a word.

    >>> after("src", "10.0.0.2 dev eth0 src 10.0.0.1 uid 0 src nothing")
    {'10.0.0.1'}
    """
    return {second for first, second in pairwise(printed.split()) if first == word and is_address(second)}
