"""Node operations that all engines share: observe, verify replication, choose the candidate of a switchover."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from functools import partial

from haop.clients.postgres import observe, replication
from haop.clients.postgres.connection import STALL_SECONDS, BoundedConnection, Login, Unanswered, connected
from haop.core.accounts import Accounts
from haop.core.engines import work
from haop.core.engines.base import Switch
from haop.core.project import Project, Secrets, moved
from haop.core.runtimes.base import Runtime
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec, Durability
from haop.model.history import History
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss, Confirmations, KnownWal, may_promote
from haop.model.server import Role, Server
from haop.model.service import Endpoint, ServiceState, State
from haop.model.status import ClusterStatus, NoAnswer, NodeStatus, Reachable, Unreachable, no_primary_error
from haop.model.text import size
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Work
from haop.system.waiting import wait_until

_REPLAY_SECONDS = 60.0
_EXITED = {State.STOPPED, State.ABSENT}


class Nodes:
    """The nodes of one project."""

    def __init__(self, project: Project, secrets: Secrets, runtime: Runtime, accounts: Accounts) -> None:
        self.project = project
        self.spec = project.spec
        self.runtime = runtime
        self.accounts = accounts
        self.secrets = secrets
        self.sync = project.spec.durability is Durability.SYNC
        self.sessions = accounts.sessions

    def peer_endpoints(self) -> Mapping[str, Endpoint]:
        """Return the address at which peers reach each node, and the source cluster of a `haop move`."""
        source = moved.source_primary(self.project)
        own = {node.name: self.runtime.endpoint(node.name, peers=True) for node in self.spec.nodes}
        return {**own, moved.SOURCE_NODE: source} if source else own

    def observe(self, silent: frozenset[str] = frozenset()) -> ClusterStatus:
        """Query all nodes at once, except `silent` ones, which are known not to answer."""
        return observe_cluster(self.spec, self.runtime, self._query_server, self.role_on_disk, silent)

    def connected(self, name: str) -> AbstractContextManager[BoundedConnection]:
        """Open a superuser session on a node, as a context.

        The caller must not change session settings: see `Sessions`.
        """
        return self.sessions.connected(self.runtime.endpoint(name), self.accounts.admin)

    def _query_server(self, name: str) -> Server:
        with self.connected(name) as session:
            return observe.server_state(session)

    def work(self, *names: str) -> list[Work]:
        """Return the progress of these nodes on their way to stream, or to accept writes."""
        status = self.observe()
        found = {each.task: each for each in work.of_starting(self.runtime, status, names)}
        if status.primary and (silent := [name for name in names if isinstance(status.node(name), Unreachable)]):
            with suppress(Unanswered):
                found |= {each.task: each for each in self._work_for_clones(status.primary.name, silent)}
        return list(found.values())

    def work_of_all(self) -> list[Work]:
        return self.work(*(node.name for node in self.spec.nodes))

    def _work_for_clones(self, primary: str, names: Iterable[str]) -> Iterator[Work]:
        """Yield the progress of the clones of these nodes.

        Only the primary knows the size of a clone, and that it waits for a checkpoint.
        """
        with self.connected(primary) as session:
            for name in names:
                if backup := replication.base_backup_progress(session, name):
                    sent, total = backup
                    yield Work(f"clone of {name}", sent, f"{size(sent)} of about {size(total)}", "sent")
            awaits_checkpoint = replication.base_backup_awaits_checkpoint(session)
        yield from self.runtime.work(primary) if awaits_checkpoint else ()

    def role_on_disk(self, name: str) -> Role | None:
        """Return the role in which a node would start with its data.

        Returns None if it has no data, or the role is unknown here.
        """
        return None


def observe_cluster(
    spec: ClusterSpec,
    runtime: Runtime,
    ask: Callable[[str], Server],
    role_on_disk: Callable[[str], Role | None],
    silent: frozenset[str] = frozenset(),
) -> ClusterStatus:
    """Query the runtime and all servers. Nodes that do not answer cost one timeout, not the sum of theirs.

    Args:
        spec: of the cluster.
        runtime: runs the nodes.
        ask: queries the server of a node for its state; raises `Unanswered`.
        role_on_disk: the role in which a node would start; called if a running server refuses haop.
        silent: nodes that are known not to answer; their servers are not queried.
    """
    names = [node.name for node in spec.nodes]
    observe_node = partial(_node, runtime=runtime, ask=ask, role_on_disk=role_on_disk, silent=silent)
    with ThreadPoolExecutor(max_workers=len(names), thread_name_prefix="observe") as pool:
        status = ClusterStatus(tuple(pool.map(observe_node, names)), SYSTEM_CLOCK.now())
    if status.primary and any(map(status.lost_by_primary, status.standbys)):
        # The primary may have answered before it wrote WAL that a standby has by now: query it again.
        primary = observe_node(status.primary.name)
        status = replace(status, nodes=tuple(primary if n.name == primary.name else n for n in status.nodes))
    return status


def observe_after_stall(observe_once: Callable[[], ClusterStatus]) -> ClusterStatus:
    """Return the cluster's status, and retry for a while if there is no primary and a node is silent.

    A primary that misses one probe, as on a busy machine, must not end a command that is halfway.
    """
    deadline = SYSTEM_CLOCK.monotonic() + STALL_SECONDS
    while True:
        status = observe_once()
        is_silent = any(isinstance(node, Unreachable) and node.kind is NoAnswer.SILENT for node in status.nodes)
        if status.primaries or not is_silent or SYSTEM_CLOCK.monotonic() > deadline:
            return status


def observe_servers(spec: ClusterSpec, runtime: Runtime, admin: Login) -> ClusterStatus:
    """Query only the servers, if the runtime does not answer. Fences are then unknown: decide nothing on the result."""

    def observe_node(name: str) -> NodeStatus:
        endpoint, service = runtime.endpoint(name), ServiceState(State.UNKNOWN)
        try:
            with connected(endpoint, admin) as session:
                observe.require_node(session, spec, name)
                return Reachable(name=name, endpoint=endpoint, service=service, server=observe.server_state(session))
        except Unanswered as error:
            return Unreachable(name=name, endpoint=endpoint, service=service, reason=error.message)

    with ThreadPoolExecutor(max_workers=len(spec.nodes), thread_name_prefix="observe") as pool:
        return ClusterStatus(tuple(pool.map(observe_node, [node.name for node in spec.nodes])), SYSTEM_CLOCK.now())


def _node(
    name: str,
    *,
    runtime: Runtime,
    ask: Callable[[str], Server],
    role_on_disk: Callable[[str], Role | None],
    silent: frozenset[str],
) -> NodeStatus:
    endpoint, service = runtime.endpoint(name), runtime.state(name)
    if reason := _unavailable_reason(service) or ("no answer" if name in silent else None):
        return Unreachable(name=name, endpoint=endpoint, service=service, reason=reason)
    try:
        server = ask(name)
    except Unanswered as error:
        has_primary_data = error.kind is NoAnswer.DENIED and role_on_disk(name) is Role.PRIMARY
        return Unreachable(
            name=name,
            endpoint=endpoint,
            service=service,
            reason=error.message,
            kind=error.kind,
            code=error.code,
            had_session=error.had_session,
            has_primary_data=has_primary_data,
        )
    return Reachable(name=name, endpoint=endpoint, service=service, server=server)


def _unavailable_reason(service: ServiceState) -> str | None:
    """Return why the server of a service in this state cannot answer; None if it should answer."""
    match service.state:
        case State.ABSENT:
            return "no data yet"
        case State.PAUSED:
            return "paused"
        case State.UNKNOWN:
            return service.remark or "its host does not answer"
        case State.STOPPED:
            return "fenced" if service.fenced else f"stopped ({service.remark})" if service.remark else "stopped"
        case State.RUNNING:
            return None


def verify_replay(nodes: Nodes, observed: ClusterStatus) -> None:
    """Write a token, and wait until every standby whose replay is neither paused nor delayed has replayed it.

    Raises:
        DeadlineExceeded: a standby has not.
    """
    assert observed.primary
    with nodes.sessions.borrowed(observed.primary.endpoint, nodes.accounts.admin, answer_seconds=10) as connection:
        token = replication.write_token(connection, f"haop {SYSTEM_CLOCK.now().isoformat()}")
    await_replay(nodes, token, observed.replaying)


def await_replay(nodes: Nodes, position: Lsn, standbys: Iterable[Reachable]) -> None:
    """Wait until each of these standbys has replayed that position.

    Raises:
        DeadlineExceeded: a standby has not.
    """
    for standby in standbys:
        with nodes.connected(standby.name) as connection:
            wait_until(
                partial(replication.has_replayed, connection, position),
                deadline=_REPLAY_SECONDS,
                pause=0.005,
                waiting_for=f"{standby.name} to replay {position}",
                hint="a long query on the standby may block replay",
                progress=partial(replication.replay_progress, connection, standby.name),
            )


def await_final_record(nodes: Nodes, last: Lsn) -> None:
    """Wait until each standby of another cluster's stopped primary may be promoted; `last` begins its last record.

    Raises:
        HaopError: no node follows the other cluster, or the record does not arrive.
    """
    source = moved.SOURCE_NODE

    def may_take_over(name: str, connection: BoundedConnection) -> bool:
        at = replication.standby_position(connection)
        ends = {name: at.received, source: Lsn(last.position + 1)}
        copies = {each: KnownWal(History(at.timeline, end)) for each, end in ends.items()}
        return may_promote(Confirmations(primaries=frozenset({source})), name, copies, AcceptedLoss.NOTHING).allowed

    if not (standbys := nodes.observe().standbys):
        raise HaopError("no node follows the other cluster", hint="haop status, then haop logs")
    for node in standbys:
        with connected(node.endpoint, nodes.accounts.admin) as connection:
            wait_until(
                partial(may_take_over, node.name, connection),
                deadline=_REPLAY_SECONDS,
                pause=0.01,
                waiting_for=f"{node.name} to receive the end of the WAL at {last}",
                progress=partial(replication.replay_progress, connection, node.name),
            )


def have_started(nodes: Nodes, names: Iterable[str]) -> bool:
    """Return whether each of these nodes answers, or has exited."""
    observed = nodes.observe()
    found = [observed.node(name) for name in names]
    return all(isinstance(node, Reachable) or node.service.state in _EXITED for node in found)


def choose(status: ClusterStatus, to: str | None, ready: Collection[str] = ()) -> Switch:
    """Return the primary, and the standby to promote: `to`, or the one that has replayed the most WAL.

    A standby that is not among the `ready` ones, or is delayed, is chosen only if there is no other.

    Raises:
        NoPrimary: there is no primary, or two.
        Refused: no standby is streaming, or `to` is not.
    """
    if not status.primary:
        raise no_primary_error(status, "a switchover needs one primary that answers", "see what to do: haop status")
    old = status.primary.name
    if to == old:
        raise Refused(f"{to} is already the primary")
    streaming = [node for node in status.standbys if status.streams(node.name) and to in {None, node.name}]
    if not streaming:
        problem = f"{to} is not streaming from {old}" if to else f"no standby is streaming from {old}"
        raise Refused(f"{problem}: writes would be lost", hint="see why: haop status")
    best = max(streaming, key=lambda node: (node.name in ready, node.server.replay_hold is None, node.server.lsn))
    return Switch(old, best.name)
