"""Cuts a host off, or ends services on it, for a drill. Both end by themselves on that host."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from haop.errors import HaopError, Refused
from haop.runtimes.hosts import ssh
from haop.runtimes.hosts.stack import HostStack, on_each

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


@dataclass(frozen=True, slots=True)
class HostFaults:
    """See `Machines`."""

    _stacks: Mapping[str, HostStack]
    _stack: Callable[[str], HostStack]  # of a service
    _nodes_of: Callable[[HostStack], Sequence[str]]

    @property
    def obstacle(self) -> str | None:
        if len(self._stacks) == 1:
            return "all nodes are on one host"
        return next(filter(None, map(obstacle, self._stacks.values())), None)

    def power_off(self, name: str) -> None:
        """Cut its host off, and kill the cluster's containers there. Ends by itself after a minute."""
        begin(self._stack(name), name, cut=EVERYBODY, kill=None)

    def drop_inbound(self, name: str) -> None:
        """Cut its host off from the other hosts, in one direction. Ends by itself after a minute."""
        begin(self._stack(name), name, cut=self._peers(name), sends=True)

    def interrupt(self, names: Sequence[str]) -> None:
        """See `Machines`. On each host a helper with the image of one of its nodes starts them again."""
        for stack in self._stacks.values():
            if here := [name for name in names if self._stack(name) is stack]:
                begin(stack, self._nodes_of(stack)[0], kill=here)

    def clear_faults(self) -> None:
        """End every fault of a drill, on the hosts that answer; it ends by itself on the others."""
        on_each(self._stacks, end)

    def cut(self, name: str, *, clients: bool = True) -> None:
        """Cut its host off from everybody, or only from the other hosts. Ends by itself after a minute."""
        begin(self._stack(name), name, cut=EVERYBODY if clients else self._peers(name))

    def reconnect(self, name: str) -> None:
        """End that now, if it is in force."""
        end(self._stack(name))

    def _peers(self, name: str) -> Sequence[str]:
        """The addresses of the other hosts."""
        return [stack.host.address for stack in self._stacks.values() if stack is not self._stack(name)]
