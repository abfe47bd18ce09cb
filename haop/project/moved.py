"""The persistent records of `haop move`: the destination of the old cluster, and the source of the new one.

A cluster that has moved is kept, and must not accept writes again while its successor does.
"""

from dataclasses import dataclass

from haop.model.service import Endpoint
from haop.project import Project
from haop.project.record_file import RecordFile

SOURCE_NODE = "elsewhere"  # the node name that stands for the source cluster's primary
ARRIVAL = "arriving.json"
_WITHOUT_IT = "find the other cluster in haop events; delete the file only if that one is stopped for good"


@dataclass(frozen=True, slots=True)
class Departure:
    """The state of the source cluster when its writes stopped."""

    to: str  # the project folder of the destination
    primary: str  # the last primary
    last: str  # the LSN of its last WAL record


@dataclass(frozen=True, slots=True)
class Arrival:
    """The source cluster that this cluster is about to replace."""

    origin: str  # the source's project folder
    host: str  # the source's primary, as this cluster's nodes reach it
    port: int


def set_departure(project: Project, departure: Departure | None) -> None:
    """Record that the cluster has moved, so that commands refuse to start it; None removes the record."""
    _departure(project).write(departure)


def departure(project: Project) -> Departure | None:
    """The record of the cluster's move; None if it has not moved."""
    return _departure(project).read()


def set_arrival(project: Project, arrival: Arrival | None) -> None:
    """Record that the cluster is a copy of another one; None removes the record."""
    _arrival(project).write(arrival)


def arrival(project: Project) -> Arrival | None:
    """The record of the cluster's source; None if the cluster is not a copy."""
    return _arrival(project).read()


def source(project: Project) -> Endpoint | None:
    """The primary of the source cluster; None if this cluster is not a copy."""
    found = arrival(project)
    return Endpoint(found.host, found.port) if found else None


def _departure(project: Project) -> RecordFile[Departure]:
    return RecordFile(project.state / "moved.json", Departure, _WITHOUT_IT)


def _arrival(project: Project) -> RecordFile[Arrival]:
    return RecordFile(project.state / ARRIVAL, Arrival, _WITHOUT_IT)
