"""The persistent records of `haop move`: the destination of the old cluster, and the source of the new one.

A cluster that has moved is kept, and must not accept writes again while its successor does.
"""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.core.project import Project
from haop.core.project.identity import folders_of
from haop.core.state.records.move import ARRIVAL, DEPARTURE, Arrival, Departure
from haop.model.service import Endpoint

SOURCE_NODE = "elsewhere"  # the node name that stands for the source cluster's primary


def set_departure(project: Project, departure: Departure | None) -> None:
    """Record that `haop move` has replaced this cluster by a new one, so that commands refuse to start this one.

    None removes the record.
    """
    DEPARTURE.write(project, departure)


def departure(project: Project) -> Departure | None:
    """Return the record of where `haop move` has taken this cluster's data; None without such a record."""
    found = DEPARTURE.read(project)
    return replace(found, to=_locate_other_folder(project, found.to)) if found else None


def set_arrival(project: Project, arrival: Arrival | None) -> None:
    """Record that the cluster is the destination of an unfinished `haop move`; None removes the record."""
    ARRIVAL.write(project, arrival)


def arrival(project: Project) -> Arrival | None:
    """Return the record of the source cluster while a `haop move` to this cluster is unfinished; else None."""
    found = ARRIVAL.read(project)
    return replace(found, origin=_locate_other_folder(project, found.origin)) if found else None


def is_arriving(root: Path) -> bool:
    """Return whether the cluster in the folder `root` is recorded as the destination of an unfinished `haop move`."""
    return ARRIVAL.exists(folders_of(root))


def source_primary(project: Project) -> Endpoint | None:
    """Return the recorded address of the source's primary during a `haop move` to this cluster, or None."""
    found = arrival(project)
    return Endpoint(found.host, found.port) if found else None


def _locate_other_folder(project: Project, recorded: str) -> str:
    """Return the folder of a move's other cluster, even after a rename of the folder that holds both projects.

    The other cluster is recognised by the certificate authority that both share.
    """
    sibling = project.root.parent / Path(recorded).name
    if sibling != project.root and not os.path.lexists(recorded):
        with suppress(OSError):
            key = project.authority / "ca.key"  # its certificate may have been renewed
            if (sibling / key.relative_to(project.root)).read_bytes() == key.read_bytes():
                return str(sibling)
    return recorded
