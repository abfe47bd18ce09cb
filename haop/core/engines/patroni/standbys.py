"""Rejoin and rebuild through Patroni. Each waits for the effect, not for Patroni's reply."""

from datetime import datetime
from functools import cached_property

from haop.core.engines.base import REJOIN_SECONDS, EventCallback, Rejoining
from haop.core.engines.patroni.control import PatroniNodes
from haop.errors import NoPrimary, Refused
from haop.model.hint import Hint, only_up
from haop.model.service import State
from haop.model.status import Reachable
from haop.system.progress import Progress
from haop.system.waiting import wait_until


class Rejoin:
    """Starts a node; Patroni makes every running node a standby by itself."""

    def __init__(self, nodes: PatroniNodes, node: str) -> None:
        self._nodes = nodes
        self._node = node

    @cached_property
    def plan(self) -> Rejoining:
        """The plan of the rejoin, which is always to start the node.

        Raises:
            Refused: the node is the primary.
        """
        _require_standby(self._nodes, self._node)
        return Rejoining(f"start {self._node}; Patroni rewinds it if its timeline has diverged", rewinds=True)

    def run(self, progress: Progress, note: EventCallback) -> str:
        """Start the node, and wait until it streams."""
        self._nodes.runtime.resume(self._node)
        if self._nodes.runtime.state(self._node).state is not State.RUNNING:
            self._nodes.runtime.start(self._nodes.services()[self._node])
        self._nodes.await_streaming(frozenset({self._node}), REJOIN_SECONDS, hurry=True)
        note("is streaming", self._node)
        return ""


class Rebuild:
    """Patroni deletes the data of a node, and clones the primary."""

    def __init__(self, nodes: PatroniNodes, node: str) -> None:
        self._nodes = nodes
        self._node = node

    @cached_property
    def plan(self) -> str:
        """A sentence that names the discarded data.

        Raises:
            Refused: the node is the primary, or is not running.
        """
        _require_standby(self._nodes, self._node)
        if self._nodes.runtime.state(self._node).state is not State.RUNNING:
            raise Refused(f"{self._node} is not running", hint=only_up("start it"))
        return f"delete the data of {self._node}, then clone the primary; WAL that only {self._node} has is kept"

    def run(self, progress: Progress, note: EventCallback) -> str:
        """Request the reinitialisation, and wait until the node streams."""
        before = self._started_at()
        with progress.step(f"Patroni deletes the data of {self._node} and clones the primary"):
            self._nodes.request(self._node, "/reinitialize", {"force": True})
            wait_until(
                lambda: self._started_at() != before,
                deadline=REJOIN_SECONDS,
                pause=0.05,
                waiting_for=f"{self._node} to stop",
            )
            self._nodes.await_streaming(frozenset({self._node}), REJOIN_SECONDS, hurry=True)
            note("is streaming", self._node)
        return ""

    def _started_at(self) -> datetime | None:
        """Return the start time of the node's server; None if it does not answer."""
        node = self._nodes.observe().node(self._node)
        return node.server.started_at if isinstance(node, Reachable) else None


def _require_standby(nodes: PatroniNodes, name: str) -> None:
    """Check that another node is the primary.

    Raises:
        Refused: this node is the primary.
        NoPrimary: there is no primary.
    """
    primaries = [node.name for node in nodes.observe().primaries]
    if name in primaries:
        raise Refused(f"{name} is the primary", hint=Hint("to make it a standby: haop switchover", "switchover"))
    if not primaries:
        raise NoPrimary(f"no primary for {name} to follow", hint="haop status")
