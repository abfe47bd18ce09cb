"""The scenarios of the drills, grouped by what they break. Begin with `Drill` in `base.py`."""

from haop.drills.scenarios import hosts, network, planned, processes, restore
from haop.drills.scenarios.base import Drill
from haop.errors import BadConfiguration, Refused
from haop.model.config.drills import Objectives
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint


def drills() -> dict[str, Drill]:
    """All drills by name, in the order in which `haop drill list` and a suite take them."""
    found = (*processes.DRILLS, *network.DRILLS, *hosts.DRILLS, *planned.DRILLS, *restore.DRILLS)
    return {drill.name: drill for drill in sorted(found, key=lambda drill: type(drill).__name__)}


def require_known(objectives: Objectives) -> None:
    """Refuse `[objectives.NAME]` for a drill that does not exist: it would have no effect.

    Raises:
        BadConfiguration: haop.toml names an unknown drill.
    """
    for name in objectives.by_drill:
        if name not in drills():
            problem = f"haop.toml: objectives.{name}: there is no drill with that name{did_you_mean(name, drills())}"
            raise BadConfiguration(problem, hint=Hint("haop drill list", "drill"))


def find(name: str) -> Drill:
    """The drill with that name.

    Raises:
        Refused: the name is unknown.
    """
    if name not in drills():
        raise Refused(
            f"there is no drill '{name}'{did_you_mean(name, drills())}", hint=Hint("haop drill list", "drill")
        )
    return drills()[name]
