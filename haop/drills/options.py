"""How drills are run."""

from dataclasses import dataclass, field

from haop.drills.workload import DEFAULT_LOAD, Load
from haop.project import actor


@dataclass(frozen=True, slots=True)
class Occasion:
    """Who ran a drill, and why: for people who must prove that drills are run."""

    operator: str = ""
    approved_by: str = ""
    ticket: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillOptions:
    """What is the same for every drill of a command."""

    occasion: Occasion = field(default_factory=lambda: Occasion(operator=actor()))
    load: Load = DEFAULT_LOAD
    route: str | None = None  # of the clients; None: the endpoint where there is one
    max_outage_seconds: float = 60.0  # without writes; then the cluster is repaired at once
