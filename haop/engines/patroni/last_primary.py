"""A cluster whose nodes were stopped one after the other: who was the primary last starts before the others.

A standby that stopped earlier lacks its last writes. Patroni may promote that one: it tolerates 1 MiB, and cannot ask a
node that does not run yet.
"""

from contextlib import suppress
from datetime import timedelta
from pathlib import PurePosixPath

from haop.clock import SYSTEM_CLOCK
from haop.control import guard_hold
from haop.engines.patroni.control import PatroniNodes
from haop.errors import HostSilent
from haop.model.containers import layout
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.postgres import control
from haop.runtimes.hosts import HostsRuntime

# No stop of all nodes takes longer. A primary that runs after that serves: another operator may have started it.
_STOPPING = timedelta(minutes=15)


def due(nodes: PatroniNodes) -> str | None:
    """The node to start alone, before the others; None if all run, or one of them is the primary."""
    observed = nodes.observe()
    if State.STOPPED not in {node.service.state for node in observed.nodes}:
        return None
    last = observed.primary.name if observed.primary else _newest(nodes)
    if last and (down := guard_hold.down_since(nodes.project)) and SYSTEM_CLOCK.now() - down < _STOPPING:
        nodes.runtime.stop(last)  # whoever was stopping all may have told it to stop just before
    return last if last and nodes.runtime.state(last).state is State.STOPPED else None


def _newest(nodes: PatroniNodes) -> str | None:
    """The node that was the primary last, as far as their hosts answer."""
    ends = {node.name: end for node in nodes.spec.nodes if (end := _end(nodes, node.name))}
    return max(ends, key=lambda name: ends[name], default=None)


def _end(nodes: PatroniNodes, name: str) -> tuple[int, Lsn] | None:
    """Timeline and position of the last checkpoint of a primary; None: it was a standby, or nobody can tell."""
    assert isinstance(nodes.runtime, HostsRuntime), "Patroni runs on hosts"
    path = PurePosixPath(layout(nodes.spec.postgres).data) / control.PATH
    with suppress(HostSilent):
        if content := nodes.runtime.containers(name).read(name, path):
            found = control.parse(content)
            return None if found.standby else (found.timeline, found.checkpoint)
    return None
