"""The list of features, through which the core finds them.

A feature is a package. The core imports these of its modules, if they exist, and only when it needs them:

- `config.py`, with `SIDECARS`: its tables of `haop.toml` and their services (`haop.model.config.sidecar.Sidecar`).
- `deployment.py`, with `runtime_and_engine()`: for the `Deployment` that names the feature.
- `feature.py`, with `FEATURE`: its hooks into commands (`haop.core.cluster.feature.Feature`).
- `records.py`: the declarations of the files that it stores (`haop.core.state.record`).
- `unfinished.py`, with `unfinished()`: its work that can be resumed (`haop.core.project.unfinished`).
- `watcher.py`, with `settings()`: what it adds to the watcher of each host.
"""

from collections.abc import Iterable
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType

from haop.model.config.sidecar import Sidecar

# Sidecars start, and hooks run, in this order.
FEATURES = [
    "haop.steps.follow",
    "haop.addons.unreplicated",
    "haop.guard",
    "haop.drills",
    "haop.backup",
    "haop.addons.endpoint",
    "haop.addons.pooler",
    "haop.addons.warmup",
    "haop.addons.logical",
    "haop.addons.web",
    "haop.monitoring",
    "haop.upgrade",
    "haop.restore.access",  # before the adoption, which takes note of the passwords that this has set
    "haop.steps.adoption",
    "haop.migration",  # after the adoption, which finds the application in a renamed folder
    "haop.steps.drift",
    "haop.application",
    "haop.steps.file_sync",
    "haop.backup.files",
    "haop.steps.protect",
    "haop.restore.machine",
    "haop.restore.drill",
    "haop.restore.tables",
    "haop.restore.deployment",
]
# The features whose hooks also work on a server that haop only observes.
OF_ANY_SERVER = (
    "haop.guard",
    "haop.drills",
    "haop.backup",
    "haop.monitoring",
    "haop.restore.access",
    "haop.migration",
    "haop.application",
    "haop.backup.files",
    "haop.restore.machine",
    "haop.restore.drill",
    "haop.restore.tables",
    "haop.restore.deployment",
)


def feature_modules(name: str, among: Iterable[str] | None = None) -> list[ModuleType]:
    """Import and return the submodule `name` of each feature that has one; `among` limits the features."""
    return [module for feature in among or FEATURES if (module := _module(f"{feature}.{name}"))]


@cache  # each search for a module that does not exist reads the disk
def _module(name: str) -> ModuleType | None:
    return import_module(name) if find_spec(name) else None


def sidecar_kinds() -> list[type[Sidecar]]:
    """Return all kinds of sidecars, whether `haop.toml` enables them or not."""
    return [kind for module in feature_modules("config") for kind in module.SIDECARS]


def sidecar_names() -> frozenset[str]:
    return frozenset(kind.name for kind in sidecar_kinds())


def sidecars_with_data() -> frozenset[str]:
    """Return the names of the sidecars that have a volume."""
    return frozenset(kind.name for kind in sidecar_kinds() if kind.keeps_data)
