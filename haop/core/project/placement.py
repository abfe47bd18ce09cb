"""Where a Compose cluster's records and guard are on this machine; `haop.core.operations.placement` decides it.

By default the records are in the cluster's state directory, `/var/lib/haop/CLUSTER_ID`, and the guard is a service. The
stored reasons say why not.
"""

import os
from pathlib import Path

from haop.core.state import directory
from haop.core.state.records.configuration import PLACEMENT, Placement
from haop.core.state.records.failover import GUARD_LOCK, LAST_PRIMARY
from haop.core.state.records.passwords import SUPERUSER_PASSWORDS
from haop.errors import HaopError
from haop.migration.readers import layouts
from haop.model.hint import Hint

_TRACES_OF_A_START = (GUARD_LOCK, LAST_PRIMARY, SUPERUSER_PASSWORDS)


class PlacementFailed(HaopError):
    """The state directory or the guard's service does not work on this machine.

    `instead` is a placement that does without it.
    """

    def __init__(self, message: str, instead: Placement) -> None:
        super().__init__(message, hint=Hint("haop up does without it", "up"))
        self.instead = instead


def read(folder: Path) -> Placement:
    """Return the stored choice of whether a cluster has a state directory, and runs its guard as a Compose service.

    The result also has Docker's socket and cgroup driver. Without a record in `folder`, the default is to have both;
    but a cluster that has run without one has neither.
    """
    if stored := PLACEMENT.read_if_intact(folder):
        return stored
    if folder.parent != directory.ROOT and has_run(folder):
        return Placement(no_home=layouts.NOT_PLACED, no_service=layouts.NOT_PLACED, has_former_defaults=True)
    return Placement()


def has_run(records: Path) -> bool:
    """Return whether the folder `records` belongs to a cluster that has ever been started."""
    return any(os.path.exists(entry.path(records)) for entry in _TRACES_OF_A_START)  # noqa: PTH110 - it never raises
