"""The persistent records of `haop move`: the destination of the old cluster, and the source of the new one.

A cluster that has moved is kept, and must not accept writes again while its successor does.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from haop.errors import Refused
from haop.model.service import Endpoint
from haop.project import STATE, Project, locks
from haop.system import state_file

SOURCE_NODE = "elsewhere"  # the node name that stands for the source cluster's primary
_DEPARTURE, _ARRIVAL = "moved.json", "arriving.json"
_ALLOWED = {"move", "down", "logs", "events", "copy"}  # these still work on a moved cluster or an unfinished copy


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
    _write(project, _DEPARTURE, departure)


def departure(project: Project) -> Departure | None:
    """The record of the cluster's move; None if it has not moved."""
    found = _read(project, _DEPARTURE)
    return Departure(**found) if found else None


def set_arrival(project: Project, arrival: Arrival | None) -> None:
    """Record that the cluster is a copy of another one; None removes the record."""
    _write(project, _ARRIVAL, arrival)


def arrival(project: Project) -> Arrival | None:
    """The record of the cluster's source; None if the cluster is not a copy."""
    found = _read(project, _ARRIVAL)
    return Arrival(**found) if found else None


def source(project: Project) -> Endpoint | None:
    """The primary of the source cluster; None if this cluster is not a copy."""
    found = arrival(project)
    return Endpoint(found.host, found.port) if found else None


def require_not_moved(project: Project, command: str) -> None:
    """Refuse a command that would start a moved cluster, or that is meant for its successor.

    Raises:
        Refused: the cluster has moved, or is a copy.
    """
    if command in _ALLOWED:
        return
    if (left := departure(project)) and (Path(left.to) / STATE / _ARRIVAL).exists():
        locks.require_not_running(project, "move")
        hint = f"complete it: haop -C {project.root} move {left.to}"
        raise Refused(f"the move to {left.to} is not finished, and writes are stopped", hint=hint)
    if left:
        hint = f"work there: haop -C {left.to} status; to move back: haop move --back"
        raise Refused(f"this cluster has moved to {left.to}", hint=hint)
    if copy := arrival(project):
        locks.require_not_running(project, "move")
        hint = f"complete the move: haop -C {copy.origin} move {project.root}; what it does: haop logs"
        raise Refused(f"this cluster is a copy of the one in {copy.origin}", hint=hint)


def _write(project: Project, name: str, record: Departure | Arrival | None) -> None:
    if record:
        state_file.write(project.state / name, json.dumps(asdict(record)))
    else:
        (project.state / name).unlink(missing_ok=True)


def _read(project: Project, name: str) -> dict[str, Any] | None:
    try:
        return dict(json.loads((project.state / name).read_text(encoding="utf-8")))
    except FileNotFoundError:
        return None
