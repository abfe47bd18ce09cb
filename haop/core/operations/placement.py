"""Decides where a Compose cluster's records and guard are on this machine, before `stack/` is rendered for that."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from haop.core.cluster import Cluster
from haop.core.cluster.feature import features
from haop.core.project import CONFIG, Project, loading, placement
from haop.core.runtimes.compose import machine
from haop.core.state.records.configuration import PLACEMENT, Placement
from haop.errors import Refused
from haop.model.config import defaults, reading
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)


def for_up(cluster: Cluster, progress: Progress) -> Cluster:
    """Choose whether a Compose cluster gets a state directory and a container for its guard on this machine.

    Stores the choice, and returns the cluster with it. Any other cluster is returned unchanged.

    What did not work at the last `haop up` is tried again. The cluster of an earlier release gets today's defaults.
    """
    if not cluster.deployment.has_service_network:
        return cluster
    placed = store(cluster, _best(cluster, progress))
    if cluster.project.placement.has_former_defaults and not placed.project.placement.has_former_defaults:
        for effect, way_back in _defaults_turned_on(placed.project):
            _LOG.warning("from now on %s; to decline, write %s in %s", effect, way_back, CONFIG)
    return placed


def _defaults_turned_on(project: Project) -> Iterator[tuple[str, str]]:
    """Yield the effect of each missing key that meant off in earlier releases, and the line that turns it off."""
    spec, document = project.whole.spec, reading.parse(reading.normalise_text(project.config))
    if spec.guard_is_service and defaults.written(document, defaults.GUARD_SERVICE) is None:
        yield "the guard is a service, which Docker starts at boot", "service = false under [guard]"
    if spec.application.stops_nodes and defaults.written(document, defaults.STOP_WITH_STACK) is None:
        yield f"the nodes stop and start with {spec.application.service}", "stop_with_stack = false under [endpoint]"
    if spec.environment == "production" and defaults.written(document, "cluster.environment") is None:
        yield "a drill that interrupts clients needs --allow-production", 'environment = "test" under [cluster]'


@contextmanager
def restored_on_error(project: Project) -> Iterator[None]:
    """Restore the record of where state and guard are, if the block fails before the cluster has a state directory.

    Also if it fails before today's defaults are applied. Otherwise another command than `haop up` would move its guard.

    A refusal does not record this machine's cgroup driver either, which would change what `haop render` writes.
    """
    before = project.placement
    try:
        yield
    except BaseException as error:
        with_other_driver = replace(before, is_cgroupfs=not before.is_cgroupfs)
        is_refused = isinstance(error, Refused) and placement.read(project.records) == with_other_driver
        keeps_defaults = before.has_former_defaults and placement.read(project.applied).has_former_defaults
        if is_refused or keeps_defaults or (before.no_home and project.records == project.dot_haop):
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
    chosen = replace(best, no_home=no_home, no_service=no_service, is_cgroupfs=before.is_cgroupfs)
    return store(cluster, replace(chosen, has_former_defaults=before.has_former_defaults))


def store(cluster: Cluster, chosen: Placement) -> Cluster:
    """Record where the cluster keeps its state and runs its guard, and return the cluster with that choice.

    No file or process is moved.
    """
    project = cluster.project
    if chosen != placement.read(project.records) or not PLACEMENT.exists(project):
        PLACEMENT.write(project.records, chosen)
    return _with_placement(cluster, chosen)


def _with_placement(cluster: Cluster, chosen: Placement) -> Cluster:
    if chosen == cluster.project.placement:
        return cluster
    return Cluster.of(loading.with_rebuilt_spec(replace(cluster.project, placement=chosen)))


def _best(cluster: Cluster, progress: Progress | None) -> Placement:
    found = machine.best_placement(cluster.project)
    # The features have to see what the new defaults ask of them.
    wanted = replace(cluster.project.placement, has_former_defaults=found.has_former_defaults)
    cluster = _with_placement(cluster, wanted)
    for feature in features(cluster.deployment):
        found = feature.place(cluster, found, progress)
    return found
