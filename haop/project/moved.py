"""The persistent records of `haop move`: the destination of the old cluster, and the source of the new one.

A cluster that has moved is kept, and must not accept writes again while its successor does.
"""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.model.service import Endpoint
from haop.project import Project
from haop.project.identity import folders_of
from haop.state.core.move import ARRIVAL, DEPARTURE, Arrival, Departure

SOURCE_NODE = "elsewhere"  # the node name that stands for the source cluster's primary


def set_departure(project: Project, departure: Departure | None) -> None:
    """Record that the cluster has moved, so that commands refuse to start it; None removes the record."""
    DEPARTURE.write(project, departure)


def departure(project: Project) -> Departure | None:
    """The record of the cluster's move; None if it has not moved."""
    found = DEPARTURE.read(project)
    return replace(found, to=_located(project, found.to)) if found else None


def set_arrival(project: Project, arrival: Arrival | None) -> None:
    """Record that the cluster is a copy of another one; None removes the record."""
    ARRIVAL.write(project, arrival)


def arrival(project: Project) -> Arrival | None:
    """The record of the cluster's source; None if the cluster is not a copy."""
    found = ARRIVAL.read(project)
    return replace(found, origin=_located(project, found.origin)) if found else None


def is_arriving(root: Path) -> bool:
    """Whether the cluster of another folder is still a copy."""
    return ARRIVAL.exists(folders_of(root))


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
