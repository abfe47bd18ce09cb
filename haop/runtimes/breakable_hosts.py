"""Faults of whole machines, for drills: each ends by itself, in that machine's kernel."""

from collections.abc import Mapping, Sequence

from haop.model.config.spec import ClusterSpec
from haop.runtimes import host_faults
from haop.runtimes.host_stack import HostStack, on_each


class BreakableHosts:
    """The hosts of a cluster. See `Machines` and `Partitionable`."""

    _spec: ClusterSpec
    _stacks: Mapping[str, HostStack]
    _found: dict[str, HostStack]  # what `orphans` has found, and where

    @property
    def shared(self) -> str | None:
        """See `Machines`."""
        if len(self._stacks) == 1:
            return "all nodes are on one host"
        return next(filter(None, map(host_faults.obstacle, self._stacks.values())), None)

    def power_off(self, name: str) -> None:
        """Cut its host off, and kill the cluster's containers there. Ends by itself after a minute."""
        host_faults.begin(self._stack(name), name, cut=host_faults.EVERYBODY, kill=None)

    def deafen(self, name: str) -> None:
        """Cut its host off from the other hosts, in one direction. Ends by itself after a minute."""
        host_faults.begin(self._stack(name), name, cut=self._peers(name), sends=True)

    def interrupt(self, names: Sequence[str]) -> None:
        """See `Machines`. On each host a helper with the image of one of its nodes starts them again."""
        for stack in self._stacks.values():
            if here := [name for name in names if self._stack(name) is stack]:
                host_faults.begin(stack, self._nodes_of(stack)[0], kill=here)

    def mend(self) -> None:
        """End every fault of a drill, on the hosts that answer; it ends by itself on the others."""
        on_each(self._stacks, host_faults.end)

    def cut(self, name: str, *, clients: bool = True) -> None:
        """Cut its host off from everybody, or only from the other hosts. Ends by itself after a minute."""
        host_faults.begin(self._stack(name), name, cut=host_faults.EVERYBODY if clients else self._peers(name))

    def reconnect(self, name: str) -> None:
        """End that now, if it is in force."""
        host_faults.end(self._stack(name))

    def _peers(self, name: str) -> Sequence[str]:
        """The addresses of the other hosts."""
        return [stack.host.address for stack in self._stacks.values() if stack is not self._stack(name)]

    def _nodes_of(self, stack: HostStack) -> Sequence[str]:
        return [node.name for node in self._spec.nodes if self._stack(node.name) is stack]

    def _stack(self, name: str) -> HostStack:
        """Where a service is, also one that haop.toml no longer names."""
        return self._found.get(name) or self._stacks[self._spec.host_of(name)]
