"""Most hosts are gone for good, and with them etcd's majority: the members that are left go on alone.

Only an operator can ask for that: if those hosts run, or come back with their data, they have the majority.
"""

from contextlib import suppress

from haop.engines.patroni import etcd_start, voting
from haop.engines.patroni.control import PatroniNodes
from haop.errors import ConnectionFailed
from haop.etcd import client
from haop.model.config.hosts import PACES, VOTER
from haop.model.service import State
from haop.system.progress import Progress
from haop.system.waiting import wait_until


def lost_hosts(nodes: PatroniNodes) -> tuple[str, ...]:
    """The hosts that do not answer, or have no data, if the others are no majority."""
    if voting.has_majority(nodes):
        return ()
    left = _left(nodes)
    lost = tuple(name.removeprefix(VOTER) for name in nodes.spec.voters if name not in left)
    return lost if left and 2 * len(lost) > len(nodes.spec.voters) else ()


def _left(nodes: PatroniNodes) -> list[str]:
    """The members whose hosts answer and have their data."""
    answering = [name for name in nodes.spec.voters if nodes.runtime.state(name).state is not State.UNKNOWN]
    return [name for name in answering if voting.has_data(nodes, name)]


def go_on(nodes: PatroniNodes, progress: Progress) -> None:
    """Make the member that knows most the only one; `up` adds others to it.

    Raises:
        DeadlineExceeded: it does not start.
    """
    left, places = _left(nodes), voting.endpoints(nodes)
    first = max(left, key=lambda name: client.position(places[name], nodes.project.tls))
    etcd_start.go_on_alone(nodes, nodes.services()[first], [name for name in left if name != first], progress)


def await_end_of_lease(nodes: PatroniNodes) -> None:
    """Wait until the lost primary is not the leader any more."""
    assert nodes.spec.places
    pace = PACES[nodes.spec.places.pace]

    def ended() -> bool:
        with suppress(ConnectionFailed):  # Patroni answers again once it has found etcd
            return bool(nodes.observe().primary) or "leader" not in nodes.members(nodes.any_member()).values()
        return False

    wait_until(ended, deadline=3 * pace.ttl, pause=0.2, waiting_for="the lease of the lost primary to end")
