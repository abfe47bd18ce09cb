"""Decides where a Compose cluster's records and guard are on this machine, before `stack/` is rendered for that."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from haop.core.cluster import Cluster
from haop.core.cluster.feature import features
from haop.core.project import Project, loading, placement
from haop.core.runtimes.compose import machine
from haop.core.state.records.configuration import PLACEMENT, Placement
from haop.errors import Refused
from haop.system.progress import Progress


def for_up(cluster: Cluster, progress: Progress) -> Cluster:
    """Choose whether a Compose cluster gets a state directory and a container for its guard on this machine.

    Stores the choice, and returns the cluster with it. Any other cluster is returned unchanged.

    What did not work at the last `haop up` is tried again.
    """
    return cluster if not cluster.deployment.has_service_network else store(cluster, _best(cluster, progress))


@contextmanager
def restored_on_error(project: Project) -> Iterator[None]:
    """Restore the record of where state and guard are, if the block fails before the cluster has a state directory.

    Otherwise another command than `haop up` would move its guard.

    A refusal does not record this machine's cgroup driver either, which would change what `haop render` writes.
    """
    before = project.placement
    try:
        yield
    except BaseException as error:
        with_other_driver = replace(before, is_cgroupfs=not before.is_cgroupfs)
        is_refused = isinstance(error, Refused) and placement.read(project.records) == with_other_driver
        if is_refused or (before.no_home and project.records == project.dot_haop):
            with suppress(OSError):
                PLACEMENT.write(project.records, before)
        raise


def for_render(cluster: Cluster) -> Cluster:
    """Choose where a Compose cluster keeps its state and runs its guard, so that `docker compose up` can start it.

    Stores the choice, and returns the cluster with it.

    Only `haop up` moves a guard that has run.
    """
    if not cluster.deployment.has_service_network:
        return cluster
    best, before = _best(cluster, None), cluster.project.placement
    no_home = best.no_home or before.no_home
    no_service = no_home or best.no_service or before.no_service
    # The result may be started on another machine, where the cgroup of this driver would be refused.
    return store(cluster, replace(best, no_home=no_home, no_service=no_service, is_cgroupfs=before.is_cgroupfs))


def store(cluster: Cluster, chosen: Placement) -> Cluster:
    """Record where the cluster keeps its state and runs its guard, and return the cluster with that choice.

    No file or process is moved.
    """
    project = cluster.project
    if chosen != placement.read(project.records) or not PLACEMENT.exists(project):
        PLACEMENT.write(project.records, chosen)
    if chosen == project.placement:
        return cluster
    return Cluster.of(loading.with_rebuilt_spec(replace(project, placement=chosen)))


def _best(cluster: Cluster, progress: Progress | None) -> Placement:
    found = machine.best_placement(cluster.project)
    for feature in features(cluster.deployment):
        found = feature.place(cluster, found, progress)
    return found
