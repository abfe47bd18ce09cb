"""The guard starts an endpoint again that has died: Docker does not after `docker kill`, and processes have no one."""

from collections.abc import Iterator

from haop.model.service import State
from haop.operations.cluster import Cluster
from haop.sidecars.endpoint import PrimaryEndpoint

_LOOK_SECONDS, _LONGEST_PAUSE = 1.0, 60.0
_STOPPED_BY_HAND = "exit code 0"


class Supervision:
    """Of the endpoints of one cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        sidecars = cluster.project.spec.sidecars
        self._due = {name: 0.0 for name, sidecar in sidecars.items() if isinstance(sidecar, PrimaryEndpoint)}
        self._pauses = dict.fromkeys(self._due, _LOOK_SECONDS)  # longer for one that ends again and again

    def dead(self, now: float) -> Iterator[str]:
        """Those that are to be started now."""
        for name in [name for name, due in self._due.items() if due <= now]:
            self._due[name] = now + _LOOK_SECONDS
            if self.why_dead(name):
                self._due[name] = now + self._pauses[name]
                self._pauses[name] = min(2 * self._pauses[name], _LONGEST_PAUSE)
                yield name
            else:
                self._pauses[name] = _LOOK_SECONDS

    def why_dead(self, name: str) -> str | None:
        """How it has ended; None if it runs, or an operator has stopped or removed its container."""
        found = self._cluster.runtime.state(name)
        if found.state in {State.RUNNING, State.PAUSED}:
            return None
        if not self._cluster.project.spec.in_containers:
            return "its process ended"
        return found.remark if found.remark != _STOPPED_BY_HAND else None
