"""Fault injection for drills: partitions a host, or kills its services. The host clears each fault after a timeout."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from haop.core.runtimes.hosts import ssh
from haop.core.runtimes.hosts.stack import FILES, HostStack, on_each
from haop.errors import HaopError, Refused
from haop.model.hint import only_up

FAULT = "drill"  # the name of the helper among the services of its host
SECONDS = 60  # until the host clears the fault without haop: longer than any election
_ALL_ADDRESSES = ("0.0.0.0/1", "128.0.0.0/1", "::/1", "8000::/1")
_PROGRAM = ("/opt/patroni/bin/python", "/opt/haop/fault.py")


def obstacle(stack: HostStack) -> str | None:
    """Return why this host cannot be partitioned from this machine; None if it can."""
    if ssh.ssh_port(stack.host) is None:
        return f"{stack.host.name} is this machine: its clients here would not notice; run the drill on another one"
    return None


def inject(
    stack: HostStack, node: str, *, cut: Sequence[str] = (), sends: bool = False, kill: Sequence[str] | None = ()
) -> None:
    """Inject a fault on a host.

    Args:
        stack: the host.
        node: a node of that host; the helper runs its image, and its copy of haop's code.
        cut: hosts and networks to block, except for ssh.
        sends: whether outbound packets still pass.
        kill: services to kill; None: all.

    Raises:
        Refused: a partition was requested, and the host is this machine.
        HaopError: the host does not have the node's container, or Docker refuses.
    """
    from haop.clients.docker import helpers  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    if cut and (reason := obstacle(stack)):
        raise Refused(reason)
    if not (found := stack.containers.inspect(node)):
        raise HaopError(f"{node} has no container", hint=only_up())
    request = {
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
        (*_PROGRAM, json.dumps(request)),
        socket=stack.host.socket,
        folders={f"{stack.containers.project}_{node}-files": str(FILES)},
        capabilities=("NET_ADMIN",),
    )


def clear(stack: HostStack) -> None:
    """Clear the partition, and start the killed services."""
    from haop.clients.docker import helpers  # noqa: PLC0415 - see above

    helpers.stop(stack.containers, FAULT)


def is_active(stack: HostStack) -> bool:
    """Return whether a drill's fault is active on the host."""
    found = stack.containers.inspect(FAULT)
    return bool(found and found["State"]["Running"])


@dataclass(frozen=True, slots=True)
class HostFaults:
    """Injects failures of hosts and network partitions, for drills. Each fault expires after a minute."""

    _stacks: Mapping[str, HostStack]
    _stack: Callable[[str], HostStack]  # the host of a service
    _nodes_of: Callable[[HostStack], Sequence[str]]

    @property
    def obstacle(self) -> str | None:
        if len(self._stacks) == 1:
            return "all nodes are on one host"
        return next(filter(None, map(obstacle, self._stacks.values())), None)

    def power_off(self, name: str) -> None:
        """Partition the service's host, and kill the cluster's containers there."""
        inject(self._stack(name), name, cut=_ALL_ADDRESSES, kill=None)

    def drop_inbound(self, name: str) -> None:
        inject(self._stack(name), name, cut=self._peers(name), sends=True)

    def interrupt(self, names: Sequence[str]) -> None:
        """Kill services until the fault expires.

        On each host, a helper with the image of one of its nodes restarts the services.
        """
        for stack in self._stacks.values():
            if here := [name for name in names if self._stack(name) is stack]:
                inject(stack, self._nodes_of(stack)[0], kill=here)

    def clear_faults(self) -> None:
        """Clear every fault on the reachable hosts; on the others it expires."""
        on_each(self._stacks, clear)

    def cut(self, name: str, *, clients: bool = True) -> None:
        """Partition the service's host from all addresses or, without `clients`, only from the other hosts."""
        inject(self._stack(name), name, cut=_ALL_ADDRESSES if clients else self._peers(name))

    def reconnect(self, name: str) -> None:
        clear(self._stack(name))

    def _peers(self, name: str) -> Sequence[str]:
        """Return the addresses of the other hosts."""
        return [stack.host.address for stack in self._stacks.values() if stack is not self._stack(name)]
