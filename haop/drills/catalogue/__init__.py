"""The drills that haop knows, a file each."""

from functools import cache
from importlib import import_module
from pkgutil import iter_modules

from haop.drills.catalogue.base import Drill
from haop.errors import BadConfiguration, Refused
from haop.model.config.drills import Objectives
from haop.model.config.table import nearest


@cache
def drills() -> dict[str, Drill]:
    """All drills by name, in the order of their files."""
    modules = [import_module(f"{__name__}.{module.name}") for module in iter_modules(__path__) if module.name != "base"]
    return {module.DRILL.name: module.DRILL for module in modules}


def require_known(objectives: Objectives) -> None:
    """Refuse `[objectives.NAME]` for a drill that does not exist: it would have no effect.

    Raises:
        BadConfiguration: there is one.
    """
    for name in objectives.by_drill:
        if name not in drills():
            problem = f"haop.toml: objectives.{name}: there is no drill with that name{nearest(name, drills())}"
            raise BadConfiguration(problem, hint="haop drill list")


def find(name: str) -> Drill:
    """The drill with that name.

    Raises:
        Refused: there is none.
    """
    if name not in drills():
        raise Refused(f"there is no drill '{name}'{nearest(name, drills())}", hint="haop drill list")
    return drills()[name]
