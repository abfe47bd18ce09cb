"""Cuts a host off, or ends services on it, for a drill. Both end by themselves on that host."""

import json
from collections.abc import Sequence

from haop.errors import HaopError, Refused
from haop.runtimes.hosts import ssh
from haop.runtimes.hosts.stack import HostStack

FAULT = "drill"  # the name of the helper among the services of its host
SECONDS = 60  # until it ends without haop: longer than any election
EVERYBODY = ("0.0.0.0/1", "128.0.0.0/1", "::/1", "8000::/1")
_PROGRAM = ("/opt/patroni/bin/python", "/opt/haop/fault.py")


def obstacle(stack: HostStack) -> str | None:
    """Why this host cannot be cut off from here; None if it can."""
    if ssh.ssh_port(stack.host) is None:
        return f"{stack.host.name} is this machine: its clients here would not notice; run the drill on another one"
    return None


def begin(
    stack: HostStack, node: str, *, cut: Sequence[str] = (), sends: bool = False, kill: Sequence[str] | None = ()
) -> None:
    """Break something there.

    Args:
        stack: of the host.
        node: one of its nodes, whose image has what is needed.
        cut: hosts and networks from which it is cut off, except for ssh.
        sends: whether what it sends still arrives there.
        kill: services to kill; None: all.

    Raises:
        Refused: its network is to be cut, and the host is this machine.
        HaopError: the host does not have the node's container, or refuses.
    """
    from haop.docker import helpers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    if cut and (reason := obstacle(stack)):
        raise Refused(reason)
    if not (found := stack.containers.inspect(node)):
        raise HaopError(f"{node} has no container", hint="haop up")
    order = {
        "seconds": SECONDS,
        "ssh": ssh.ssh_port(stack.host),
        "cut": cut,
        "sends": sends,
        "kill": kill,
        "self": FAULT,
        "project": stack.containers.project,
    }
    helpers.run(
        stack.containers,
        FAULT,
        found["Config"]["Image"],
        (*_PROGRAM, json.dumps(order)),
        socket=stack.host.socket,
        capabilities=("NET_ADMIN",),
    )


def end(stack: HostStack) -> None:
    """Connect the host again, and start what was killed."""
    from haop.docker import helpers  # noqa: PLC0415 - see above

    helpers.end(stack.containers, FAULT)


def in_force(stack: HostStack) -> bool:
    """Whether a drill has broken something there."""
    found = stack.containers.inspect(FAULT)
    return bool(found and found["State"]["Running"])
