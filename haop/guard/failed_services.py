"""Starts the services that have failed and that nothing else would start: Docker gives up if a start itself fails.

It runs in a thread of its own, and takes no lock: a backup disk that hangs must not delay a failover. The main loop
starts the endpoints, and the nodes of a cluster that takes the writes.
"""

import threading
from collections.abc import Collection

from haop.core.cluster import Cluster
from haop.core.project import Project, guard_hold, locks
from haop.core.project.audit import record
from haop.core.state.records import pairing, replacement
from haop.core.state.records.pairing import Stage
from haop.errors import HaopError
from haop.guard.problems import Problems, describe_error
from haop.model.config.sidecar_roles import RunsGuard
from haop.system.clock import scaled

_RETRY_SECONDS = 10.0


def restart_until(cluster: Cluster, until: threading.Event, problems: Problems, *, but: Collection[str]) -> None:
    """Start failed sidecars, and a follower's failed node, until the event is set.

    A failed attempt is no event: the service's finding has the cause.
    """
    spec, runtime = cluster.project.spec, cluster.runtime
    names = [name for name, sidecar in spec.sidecars.items() if not isinstance(sidecar, RunsGuard) and name not in but]
    names += [node.name for node in spec.nodes if spec.follows]
    started: dict[str, str] = {}  # with the reason; recorded once they have kept running
    while not until.wait(scaled(_RETRY_SECONDS)):
        for name in names:
            try:
                if runtime.still_runs(name) and name not in started:
                    continue
                found = runtime.state(name)
                if not found.has_failed:
                    if why := started.pop(name, None):
                        record(cluster.project, "guard restart", why, node=name)
                elif not found.fenced and _may_start(cluster):
                    runtime.start(cluster.services()[name])
                    started[name] = found.remark or "its process ended"
            except (HaopError, OSError) as error:
                problems.report(f"restart {name}", describe_error(error))


def _may_start(cluster: Cluster) -> bool:
    """Return whether the guard may start a failed service now.

    It may not on a demoted machine, nor on replaced data before `haop up` has prepared the backups for them.
    """
    project = cluster.project
    if locks.command_record(project) or guard_hold.idle_reason(project):
        return False
    return has_its_role(project) and not backups_await_up(project)


def backups_await_up(project: Project) -> bool:
    """Return whether the repository may still be that of the data which were replaced."""
    replaced = replacement.pending(project)
    return replaced is not None and replaced.is_other_cluster and replacement.Task.ARCHIVE in replaced.tasks


def has_its_role(project: Project) -> bool:
    """Return whether the cluster is still the source, or the follower, as which the guard has opened it."""
    own = pairing.read(project.records)
    if own is None:
        return not (pairing.is_lost(project.records) and project.spec.has_link)
    return own.stage is (Stage.FOLLOWER if project.spec.follows else Stage.SOURCE)
