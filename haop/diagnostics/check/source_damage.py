"""Keeps a clone of a follower's source from deleting the only good copy of a table; `damage` reads the tables."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from haop.clients.postgres import observe
from haop.clients.postgres.connection import RelayedEndpoint, connected
from haop.core.cluster import Cluster
from haop.diagnostics.check import damage, repair
from haop.diagnostics.check.results import Contents
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.model.config.sidecar import LINK, LINK_ADDRESS
from haop.model.service import ServiceState, State
from haop.model.settings import FOLLOWER
from haop.model.status import ClusterStatus, Reachable
from haop.system.dialogue import Operator
from haop.system.waiting import wait_until

_SOURCE = "the source"  # its host may have the name of a node
_LINK_SECONDS = 20.0  # the link may just have been started


def check_for(command: str, operator: Operator, *, accept_loss: bool) -> Callable[[Cluster], None]:
    """Return the check that a command runs before it clones a follower again; `--accept-loss` turns it off."""
    return lambda cluster: None if accept_loss else _require_copy_on_source(cluster, operator, command)


def _require_copy_on_source(cluster: Cluster, operator: Operator, command: str) -> None:
    """Read the tables of a follower's source before a clone of them replaces the follower's data.

    The link must run, and `cluster` must have the source's passwords.

    Raises:
        Refused: the follower may have the only good copy of a table, or a table of the source was not read.
    """
    node = cluster.project.spec.nodes[0].name
    if not damage.has_data(cluster, node):
        return
    skip = f"to delete the data of {node} without this check: {command} --accept-loss"
    try:
        with operator.step(f"check that {_SOURCE} can read its tables") as report:
            remarks = [*damage.check_tables(cluster, _with_source(cluster, node), node, report)]
    except damage.OnlyGoodCopy as error:
        raise Refused(error.message, hint="; ".join((*_rescue(error, node), skip))) from error
    except HaopError as error:
        raise _unchecked(node, error.message, skip) from error
    if gap := next((each for each in remarks if each.is_gap), None):
        raise _unchecked(node, gap.text, skip)
    for remark in remarks:
        operator.warn(remark.text, f"on {_SOURCE}: haop check")


def _with_source(cluster: Cluster, node: str) -> ClusterStatus:
    """Return the status of the follower's node, with the source's primary as if that were a node of this cluster.

    Raises:
        ConnectionFailed: the primary does not answer through the link.
    """
    problems = [f"the service {LINK} does not run"]

    def answering() -> Reachable | None:
        if not (address := cluster.runtime.address(LINK)):
            return None
        endpoint = RelayedEndpoint(address, LINK_ADDRESS.port, certified_name=LINK_ADDRESS.host)
        try:
            with connected(endpoint, cluster.accounts.admin) as session:
                server = observe.server_state(session)
        except ConnectionFailed as error:
            problems.append(error.message)
            return None
        senders = (replace(each, application_name=node) for each in server.senders if each.application_name == FOLLOWER)
        server = replace(server, senders=tuple(senders))
        return Reachable(name=_SOURCE, endpoint=endpoint, service=ServiceState(State.RUNNING), server=server)

    try:
        source = wait_until(answering, deadline=_LINK_SECONDS, pause=0.5, waiting_for=_SOURCE)
    except DeadlineExceeded as error:
        raise ConnectionFailed(f"no session through the service {LINK}: {problems[-1]}") from error
    own = cluster.engine.observe()
    status = replace(own, nodes=(source, own.node(node)))
    if status.primary is not source:
        raise ConnectionFailed(f"{_SOURCE} is not the only primary")
    return status


def _rescue(error: damage.OnlyGoodCopy, node: str) -> Iterator[str]:
    if error.reading and node in error.reading.nodes(Contents):
        yield f"save its rows: {repair.save_command(error.reading, node)}"
    yield f"on {_SOURCE}, see how to repair it: haop check --contents"


def _unchecked(node: str, why: str, skip: str) -> Refused:
    message = f"{_SOURCE} was not checked for damage, so {node} may have the only good copy of a table: {why}"
    return Refused(message, hint=f"try again; or on {_SOURCE}: haop check --contents; {skip}")
