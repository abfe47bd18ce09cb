"""Where a cluster has moved to, and from where it is being filled: records that outlive the command.

A cluster that has moved is kept, and must not accept writes again beside its successor.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from haop.errors import Refused
from haop.model.service import Endpoint
from haop.project import STATE, Project
from haop.system import state_file

ELSEWHERE = "elsewhere"  # the name of that other cluster's primary among the nodes
_DEPARTURE, _ARRIVAL = "moved.json", "arriving.json"
_ALLOWED = {"move", "down", "logs", "events"}  # commands that a cluster still obeys which is not in its place


@dataclass(frozen=True, slots=True)
class Departure:
    """What was left behind when writes stopped."""

    to: str  # the folder of the cluster that takes its place
    primary: str  # the node that was the primary last
    last: str  # the position of its last record


@dataclass(frozen=True, slots=True)
class Arrival:
    """A cluster whose place this one is about to take."""

    origin: str  # its folder
    host: str  # its primary, as the nodes here reach it
    port: int


def leave(project: Project, departure: Departure | None) -> None:
    """From now on its commands refuse to start it; None: it has its place."""
    _write(project, _DEPARTURE, departure)


def departure(project: Project) -> Departure | None:
    """How it left; None if it has its place."""
    found = _read(project, _DEPARTURE)
    return Departure(**found) if found else None


def arrive(project: Project, arrival: Arrival | None) -> None:
    """From now on it is the copy of another cluster; None: it is one of its own."""
    _write(project, _ARRIVAL, arrival)


def arrival(project: Project) -> Arrival | None:
    """Of which cluster it is a copy; None: it is one of its own."""
    found = _read(project, _ARRIVAL)
    return Arrival(**found) if found else None


def source(project: Project) -> Endpoint | None:
    """The primary that it is a copy of; None if there is none."""
    found = arrival(project)
    return Endpoint(found.host, found.port) if found else None


def require_here(project: Project, command: str) -> None:
    """Refuse a command that would start it beside its successor, or that is meant for that one.

    Raises:
        Refused: it has moved, or is a copy.
    """
    if command in _ALLOWED:
        return
    if (left := departure(project)) and (Path(left.to) / STATE / _ARRIVAL).exists():
        hint = f"complete it: haop -C {project.root} move {left.to}"
        raise Refused(f"the move to {left.to} is not finished, and writes are stopped", hint=hint)
    if left:
        hint = f"work there: haop -C {left.to} status; to move back: haop move --back"
        raise Refused(f"this cluster has moved to {left.to}", hint=hint)
    if copy := arrival(project):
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
