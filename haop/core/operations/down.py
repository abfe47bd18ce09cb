"""`haop down`: stop cleanly, applications first, then the primary, the standbys last."""

from collections.abc import Callable, Sequence

from haop.core.cluster import Cluster, adopted_volume
from haop.core.cluster.feature import features, prepare_down, stop_features
from haop.core.operations import desired_configuration
from haop.core.project import Project, guard_hold, moved
from haop.core.project.audit import audited
from haop.core.state import declarations
from haop.core.state.record import Deleted
from haop.core.state.records import pairing
from haop.core.state.records.failover import PAUSE_DOWN, PAUSE_REPLACING
from haop.core.state.records.pairing import Stage
from haop.errors import Refused
from haop.model import external_files
from haop.model.config.sidecar_roles import ReceivesWal, RunsGuard
from haop.model.hint import Hint
from haop.model.server import Role
from haop.model.service import State
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def down(cluster: Cluster, progress: Progress, *, volumes: bool, report: Callable[[str], None]) -> tuple[str, ...]:
    """Stop all services; with `volumes`, also delete the data. Returns the services that were stopped.

    The primary stops before the standbys, so that they receive all its WAL, the shutdown checkpoint included.

    Raises:
        Refused: an adopted volume would be kept, but without the newest data; or a removed container has data outside
            its volume.
    """
    if cluster.project.spec.hosts:  # Compose removes what its files name, and those may be of a copied folder
        from haop.core.operations import render  # noqa: PLC0415 - `haop status` loads this module

        with tolerated("stack/ may be outdated", OSError):
            render.write_stack(cluster, progress, is_urgent=True)
    with guard_hold.hold(cluster.project):
        return _down(cluster, progress, volumes=volumes, report=report)


def _down(cluster: Cluster, progress: Progress, *, volumes: bool, report: Callable[[str], None]) -> tuple[str, ...]:
    spec, runtime = cluster.project.spec, cluster.runtime
    orphans = runtime.orphans()
    nodes = [*(node.name for node in spec.managed_nodes), *orphans]
    if volumes:
        stage = pairing.stage_of(cluster.project.records)
        if not moved.departure(cluster.project) and stage in {None, Stage.SOURCE}:  # else another has the newest data
            _check_adopted(cluster)
    else:
        external_files.require_own_data(spec, cluster.engine.observe(), nodes)
    order = stop_order(cluster, nodes, orphans)
    pause = guard_hold.current_pause(cluster.project)
    if (stop_features(cluster) or order) and not (pause and pause.why == PAUSE_REPLACING):
        guard_hold.pause(cluster.project, None, PAUSE_DOWN)  # for a guard whose unit cannot be removed
    prepare_down(cluster, progress, volumes=volumes)
    if not order and not volumes:
        runtime.down(volumes=False, report=report)
        return ()
    with audited(cluster.project, "down --volumes" if volumes else "down") as outcome:
        outcome.detail = f"stopped {', '.join(order)}" if order else "nothing was running"
        adopted_volume.count_stop(cluster)
        for name in order:
            with progress.step(f"stop {name}"):
                if name in nodes:
                    cluster.engine.stop(name)
                else:
                    runtime.stop(name)
        if volumes or cluster.deployment.in_containers:
            with progress.step(
                "delete the data" if volumes and spec.managed_nodes else "remove the containers"
            ) as set_detail:
                if volumes:
                    for name in orphans:
                        runtime.remove(name)
                runtime.down(volumes=volumes, report=report if volumes else set_detail)
        if volumes:
            _forget_data(cluster)
    return tuple(order)


def deletion_question(project: Project) -> str:
    """Return the question that the operator must confirm before the cluster's data are deleted.

    Raises:
        Refused: `haop.toml` or `.env` cannot be used.
    """
    kept = ", ".join(project.spec.application.volumes.values())
    if desired_configuration.problem(project):  # this folder may be a copy, which is about to become another cluster
        raise Refused("data are deleted only with a valid haop.toml and .env", hint="correct them, or: haop join")
    if container := project.spec.container:
        return f"Delete haop's own containers and volumes? The backups stay, and {container} is not touched."
    exception = f", except the adopted volume {kept}" if kept else ""
    if backups := [str(archive.wal.parent) for archive in ReceivesWal.among(project.spec.sidecars).values()]:
        exception += f"{' and' if exception else ', except'} the backups in {backups[0]}"
    return f"Delete all data of cluster '{project.spec.name}'{exception}?"


def stop_order(cluster: Cluster, nodes: Sequence[str], orphans: Sequence[str] = ()) -> list[str]:
    """Return the running services but the guard, in the order in which they stop."""
    spec, runtime = cluster.project.spec, cluster.runtime
    sidecars = [name for name, sidecar in spec.sidecars.items() if not isinstance(sidecar, RunsGuard)][::-1]
    running = {name for name in (*sidecars, *nodes) if runtime.state(name).state in {State.RUNNING, State.PAUSED}}
    on_disk = {name: cluster.engine.role_on_disk(name) for name in nodes if name in running}
    by_role = sorted(on_disk, key=lambda name: on_disk[name] is not Role.PRIMARY)
    if not cluster.deployment.has_guard and (primary := cluster.engine.observe().primary):
        # The engine prevents the promotion only of nodes in haop.toml, so orphans stop before the primary.
        by_role.sort(key=lambda name: (name not in orphans, name != primary.name))
    return [*(name for name in sidecars if name in running), *by_role]


def _forget_data(cluster: Cluster) -> None:
    """Remove the records that the next cluster would take for its own. The audit trail and drill reports stay."""
    declarations.delete(cluster.project, Deleted.WITH_DATA)
    if not cluster.project.spec.application.volumes:
        declarations.delete(cluster.project, Deleted.WITH_ALL_DATA)
    for feature in features(cluster.deployment):
        feature.after_deletion(cluster)


def _check_adopted(cluster: Cluster) -> None:
    """Refuse to delete the volumes if the node with the adopted volume is not the primary.

    An adopted volume is kept: it must have the newest data, and be able to start without the others.
    """
    engine, runtime, spec = cluster.engine, cluster.runtime, cluster.project.spec
    for name in spec.application.volumes:
        if runtime.state(name).state is State.ABSENT:
            continue
        newer = [node.name for node in spec.nodes if node.name != name and cluster.may_be_primary(node.name)]
        if engine.role_on_disk(name) is Role.STANDBY or runtime.state(name).fenced or newer:
            raise Refused(
                f"{name} is not the primary: its adopted volume would be kept, but the newest data deleted",
                hint=Hint(f"make it the primary first: haop up, then haop switchover --to {name}", "switchover", "up"),
            )
