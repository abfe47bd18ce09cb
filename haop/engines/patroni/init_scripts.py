"""An init script that fails ends `haop up` at once: Patroni would only end, and Docker start it again."""

from haop.engines.patroni.control import PatroniNodes
from haop.errors import HaopError
from haop.model.service import State
from haop.model.status import ClusterStatus, Unreachable
from haop.runtimes.hosts import init_scripts


def require_no_failure(nodes: PatroniNodes, observed: ClusterStatus) -> None:
    """Stop the nodes if one could not make the new cluster; the next `haop up` begins again.

    Raises:
        HaopError: names the script.
    """
    runtime = nodes.hosts
    known = [node for node in observed.nodes if node.service.state is not State.UNKNOWN]
    if not all(isinstance(node, Unreachable) for node in known):
        return
    for node in known:
        if reason := init_scripts.failure(nodes.project, runtime.containers(node.name), node.name):
            for each in known:
                runtime.stop(each.name)
            raise HaopError(f"{node.name}: {reason}", hint=f"haop logs --node {node.name}; then: haop up")
