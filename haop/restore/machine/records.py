"""What `haop restore machine URL` stores."""

from dataclasses import dataclass
from typing import Any

from haop.core.state.record import Deleted, Location, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreRestore:
    """A restore whose files or project are written, and which has not come to its end."""

    url: str
    digest: str  # of the stored files from which the project was written; empty until then
    is_new_cluster: bool  # the store had no configuration
    next_step: str = ""  # for the operator, once the database runs
    compose_project: dict[str, Any] | None = None  # of the application, with this machine's paths
    snapshot: str = ""  # from which the application's files were restored
    target: str = ""  # to which the files were restored, until the project is written
    loaded: tuple[str, ...] = ()  # the snapshot's paths of the mounts whose dumps are loaded
    doubts: tuple[str, ...] = ()  # why the application must not start by itself
    has_data: bool = False  # the database has started on the restored data


STORE_RESTORE = Record(
    "restore-from.json",
    StoreRestore,
    about="The `haop restore machine URL` that has begun.",
    location=Location.PROJECT,
    # Without the record alone, `haop up` would start an empty database.
    repair="begin that restore anew: haop down --volumes; move the project folder away; then repeat the restore",
)
REPLACED_CONFIG = Record(
    "haop.toml.from-folder",
    bytes,
    about="A checkout's `haop.toml` that `haop restore machine URL` has replaced with the store's.",
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
