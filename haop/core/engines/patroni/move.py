"""`haop move` on a Patroni cluster: take over from another cluster, or retire so that it can take over again.

Until the takeover it is a Patroni standby cluster: its leader replicates from the other cluster's primary.
"""

from pathlib import PurePosixPath

from haop.clients.postgres import control, replication
from haop.clients.postgres.connection import connected
from haop.core.engines.nodes import await_final_record
from haop.core.engines.patroni import dynamic_configuration
from haop.core.engines.patroni.control import LEADER_ROLES, PatroniNodes
from haop.core.engines.patroni.converge import Converging
from haop.core.engines.patroni.services import standby_of
from haop.core.project import moved
from haop.errors import HaopError
from haop.model.config.hosts import PACES
from haop.model.config.sections import image_layout
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import Endpoint, Kind
from haop.model.status import ClusterStatus
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_CLONE_SECONDS = 1800.0  # without progress; the checkpoint of the other cluster, with which a clone begins, shows none
_TAKE_OVER_SECONDS = _STALLED_SECONDS = 60.0
_NO_SOURCE = Endpoint("moved.invalid", 5432)  # a name that never exists (RFC 2606)


def follow(nodes: PatroniNodes, progress: Progress) -> None:
    """Start as a standby cluster of the source of a move, and wait until every node replicates.

    Raises:
        HaopError: a step took too long; the same call continues from there.
    """
    root = nodes.project.root
    _start(nodes, progress)
    stalled_at = SYSTEM_CLOCK.monotonic()

    def follow_all() -> bool:
        nonlocal stalled_at
        observed = _without_old_settings(nodes)
        running = list(observed.reachable)
        idle = [node.name for node in running if node.server.receiver != "streaming"]
        if len(idle) < len(running) or len(running) < len(observed.nodes):
            stalled_at = SYSTEM_CLOCK.monotonic()  # a clone may take hours
        if SYSTEM_CLOCK.monotonic() - stalled_at > _STALLED_SECONDS:
            hint = f"clone it again: haop -C {root} down --volumes; then repeat this command"
            raise HaopError(f"{', '.join(idle)} cannot follow: the old primary may have removed their WAL", hint=hint)
        return not idle and len(running) == len(observed.nodes)

    with progress.step("clone the old cluster, and follow it"):
        wait_until(
            follow_all,
            deadline=_CLONE_SECONDS,
            pause=0.5,
            waiting_for="every node to replicate",
            hint=f"haop -C {root} logs",
            progress=nodes.work_of_all,
        )


def _start(nodes: PatroniNodes, progress: Progress) -> None:
    """Start etcd, write the current address of the other primary into Patroni's configuration, and start the nodes."""
    services = nodes.services()
    nodes.hosts.orphan_finder.record_hosts()
    # The old cluster still has the backups and the alerts; and on a machine that both use, their ports.
    own = {name: service for name, service in services.items() if name not in nodes.spec.sidecars}
    converging = Converging(nodes, own, progress)
    converging.start_etcd()
    if (source := moved.source_primary(nodes.project)) and dynamic_configuration.read(nodes):
        dynamic_configuration.change(nodes, standby_of(source))
    converging.start(Kind.NODE)


def _without_old_settings(nodes: PatroniNodes) -> ClusterStatus:
    """Remove the settings of the old cluster's engine, which were cloned with its data."""
    observed = nodes.observe()
    for node in observed.reachable:
        with connected(node.endpoint, nodes.accounts.admin) as connection:
            replication.reset_replication_settings(connection)
    return observed


def take_over(nodes: PatroniNodes, last: Lsn, progress: Progress) -> None:
    """Remove `standby_cluster` from the configuration, so that Patroni promotes the standby leader."""
    if nodes.observe().primary:
        return
    _start(nodes, progress)
    leader = wait_until(
        lambda: _leader(nodes),
        deadline=_TAKE_OVER_SECONDS,
        pause=0.1,
        waiting_for="Patroni to elect a standby leader",
        hint="haop logs",
        progress=nodes.work_of_all,
    )
    if nodes.observe().primary:
        return  # an earlier call has requested the promotion
    await_final_record(nodes, last)
    with progress.step(f"Patroni promotes {leader}"):
        nodes.request(leader, "/config", {"standby_cluster": None}, method="PATCH")
        wait_until(
            lambda: nodes.observe().primary,
            deadline=_TAKE_OVER_SECONDS,
            pause=0.02,
            waiting_for=f"{leader} to be promoted",
            hint=f"haop logs --node {leader}",
            progress=lambda: nodes.work(leader),
        )


def _leader(nodes: PatroniNodes) -> str | None:
    roles = nodes.members(nodes.any_member())
    return next((name for name, role in roles.items() if role in LEADER_ROLES), None)


def retire(nodes: PatroniNodes, progress: Progress) -> Lsn:
    """Stop all nodes, the primary last to prevent a failover. Returns the position of the primary's last record.

    Raises:
        HaopError: the primary did not shut down cleanly.
    """
    observed = nodes.observe()
    if not (primary := observed.primary):
        raise HaopError("there is no primary to stop", hint="haop status")
    with progress.step(f"stop {primary.name}"):
        for name in (*nodes.runtime.orphans(), *(node.name for node in observed.nodes if node is not primary)):
            nodes.runtime.stop(name)
        nodes.runtime.stop(primary.name)
        path = PurePosixPath(image_layout(nodes.spec.postgres).data) / control.PATH
        state = control.parse(nodes.hosts.containers(primary.name).files.read(primary.name, path) or b"")
    if not state.clean:
        raise HaopError(f"{primary.name} did not shut down cleanly", hint=Hint("haop up; then repeat it", "up"))
    return state.checkpoint


def seal(nodes: PatroniNodes) -> None:
    """Make this a standby cluster of a primary that does not exist, so that even `docker start` yields no primary.

    A node that Patroni was just about to promote is demoted within the next HA loops.
    """
    dynamic_configuration.change(nodes, standby_of(_NO_SOURCE))
    sealed_at, loops = SYSTEM_CLOCK.monotonic(), 2 * PACES[nodes.spec.hosts.pace].loop_wait

    def settled() -> bool:
        observed = nodes.observe()
        is_over = SYSTEM_CLOCK.monotonic() - sealed_at > loops or not any(observed.reachable)
        return is_over and not observed.primary

    wait_until(settled, deadline=_TAKE_OVER_SECONDS, pause=0.2, waiting_for="Patroni to demote any primary")
