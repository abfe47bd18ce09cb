"""Decides where a Compose cluster's records and guard are on this machine, before `stack/` is rendered for that."""

from dataclasses import replace

from haop.cluster import Cluster
from haop.cluster.feature import features
from haop.model.config.deployment import COMPOSE
from haop.project import load, placement
from haop.project.placement import Placement
from haop.runtimes.compose import machine
from haop.system.progress import Progress

_NOT_MOVED = "haop up has not yet moved the guard's records"


def for_up(cluster: Cluster, progress: Progress) -> Cluster:
    """The cluster with the best placement; what did not work at the last `haop up` is tried again."""
    return cluster if cluster.deployment is not COMPOSE else adopt(cluster, _best(cluster, progress))


def for_render(cluster: Cluster) -> Cluster:
    """The cluster with a placement that `docker compose up` can start. Only `haop up` moves a guard that has run."""
    project = cluster.project
    if cluster.deployment is not COMPOSE:
        return cluster
    best, before = _best(cluster, None), project.placement
    has_run = project.records == project.state and any((project.state / "guard" / n).exists() for n in ("lock", "last"))
    no_home = best.no_home or before.no_home or (_NOT_MOVED if has_run else None)
    return adopt(cluster, replace(best, no_home=no_home, no_service=no_home or best.no_service or before.no_service))


def adopt(cluster: Cluster, chosen: Placement) -> Cluster:
    """Store a placement; returns the cluster with it."""
    if chosen == cluster.project.placement:
        return cluster
    placement.write(cluster.project.records, chosen)
    return Cluster.of(load(cluster.project.root))


def _best(cluster: Cluster, progress: Progress | None) -> Placement:
    found = machine.examine(cluster.project)
    for feature in features():
        found = feature.place(cluster, found, progress)
    return found
