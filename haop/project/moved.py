"""The persistent records of `haop move`: the destination of the old cluster, and the source of the new one.

A cluster that has moved is kept, and must not accept writes again while its successor does.
"""

import os
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.model.service import Endpoint
from haop.project import STATE, Project, records, records_of
from haop.project.record_file import RecordFile
from haop.project.records import ARRIVAL, DEPARTURE

SOURCE_NODE = "elsewhere"  # the node name that stands for the source cluster's primary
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
    found = _departure(project).read()
    return replace(found, to=_located(project, found.to)) if found else None


def set_arrival(project: Project, arrival: Arrival | None) -> None:
    """Record that the cluster is a copy of another one; None removes the record."""
    _arrival(project).write(arrival)


def arrival(project: Project) -> Arrival | None:
    """The record of the cluster's source; None if the cluster is not a copy."""
    found = _arrival(project).read()
    return replace(found, origin=_located(project, found.origin)) if found else None


def is_arriving(root: Path) -> bool:
    """Whether the cluster of another folder is still a copy."""
    return records.path(root / STATE, records_of(root), ARRIVAL).exists()


def source(project: Project) -> Endpoint | None:
    """The primary of the source cluster; None if this cluster is not a copy."""
    found = arrival(project)
    return Endpoint(found.host, found.port) if found else None


def _located(project: Project, recorded: str) -> str:
    """The other cluster's folder, also after a rename of the folder that holds both. They share their authority."""
    beside = project.root.parent / Path(recorded).name
    if beside != project.root and not os.path.lexists(recorded):
        with suppress(OSError):
            key = project.authority / "ca.key"  # its certificate may have been renewed
            if (beside / key.relative_to(project.root)).read_bytes() == key.read_bytes():
                return str(beside)
    return recorded


def _departure(project: Project) -> RecordFile[Departure]:
    return RecordFile(project.record_path(DEPARTURE), Departure, _WITHOUT_IT, project.state / DEPARTURE)


def _arrival(project: Project) -> RecordFile[Arrival]:
    return RecordFile(project.record_path(ARRIVAL), Arrival, _WITHOUT_IT, project.state / ARRIVAL)
