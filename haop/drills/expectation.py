"""What can be expected of drills before they run: how long writes will fail, and how long it will take."""

import sys
from collections.abc import Iterable, Sequence
from statistics import median

from haop.cluster import Cluster
from haop.drills import past
from haop.drills.catalogue.base import Drill
from haop.drills.report import Expected, Report
from haop.engines.base import SETTLED_SECONDS
from haop.model.config.hosts import PACES, Pace
from haop.project import Project

# Of a failover, in seconds, at best, usually, and at worst; benchmarks/README.md has the measurements.
_NOTICED = (0.0, 0.05, 0.5)  # a process that has ended
_MISSED = (1.6, 2.0, 3.0)  # a server that does not answer: the guard asks three times
_REPLACED = {"local": (0.05, 0.15, 0.7), "compose": (0.1, 0.25, 1.5)}  # fence, promote, connect again
_TOLD = (0.5, 1.5, 4.0)  # Patroni, once it knows that the primary's container has ended
_USUAL_SECONDS = {"local": 7.0, "compose": 12.0, "hosts": 40.0}  # of a drill that has not been run here
_RECENT = 5


def expected(cluster: Cluster, drill: Drill, *, guarded: bool) -> Expected:
    """For one drill on this cluster, as it is configured now."""
    band = None
    if drill.fails_over and drill.predictable:
        if cluster.project.spec.places:
            is_told = cluster.project.spec.places.watch and not drill.hangs
            band = _TOLD if is_told else _elected(PACES[cluster.project.spec.places.pace])
        else:
            noticed = _noticed(cluster.project, drill) if guarded else (0.0, 0.0, 0.0)
            best, usual, worst = map(sum, zip(noticed, _REPLACED[cluster.project.spec.runtime], strict=True))
            band = best, usual, worst
    calm = next((each for each in past.history(cluster.project).reports if each.fault == "null"), None)
    writer = calm.measured.worst_writer if calm else None
    return Expected(band, writer.gap_seconds if writer else None)


def _noticed(project: Project, drill: Drill) -> tuple[float, float, float]:
    """By the guard. Only Linux shows it that a container is frozen; else that is silence."""
    if not drill.hangs:
        return _NOTICED
    if drill.freezes and (sys.platform == "linux" or not project.spec.in_containers):
        best, usual, worst = (project.spec.guard.stopped_after_seconds + seconds for seconds in _NOTICED)
        return best, usual, worst
    return _MISSED


def _elected(pace: Pace) -> tuple[float, float, float]:
    """Patroni's election: the leader's key ends so long after its last renewal, and then a standby has to notice."""
    return float(pace.ttl - pace.loop_wait), float(pace.ttl), float(pace.ttl + pace.loop_wait)


def duration(project: Project, drills: Sequence[Drill], repeat: int) -> float:
    """How many seconds these drills will take, by the last ones of their kind in this project."""
    reports = past.history(project).reports
    usual = _USUAL_SECONDS[project.spec.runtime]
    each = (_usual(drill, reports) or usual for drill in drills)
    return repeat * (sum(each) + len(drills) * SETTLED_SECONDS) - SETTLED_SECONDS


def _usual(drill: Drill, reports: Iterable[Report]) -> float | None:
    took = [each.took_seconds for each in reports if each.fault == drill.name and each.took_seconds]
    return median(took[:_RECENT]) if took else None
