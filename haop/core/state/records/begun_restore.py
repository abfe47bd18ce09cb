"""What `haop restore cluster` and `haop copy` store, so that they go on when they are repeated."""

from dataclasses import dataclass

from haop.core.state.record import Deleted, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class BegunRestore:
    """A restore of all data that has not come to its end."""

    target: str  # A repeated command goes on only if it asks for the same state.
    lineage: str | None
    copy_of: str | None  # The folder of the project whose backups `haop copy` restores.
    has_data: bool = False  # The nodes start on the restored data.
    summary: str = ""  # of those data
    node: str = ""  # that starts as the primary
    moved: tuple[str, str] | None = None  # the node and the folder of the former data, if the engine knows them
    kind: str = ""  # of the restore, which decides the checks that are due
    checked: tuple[str, ...] = ()  # the checks that have run
    remarks: tuple[tuple[str, str, str | None, str | None], ...] = ()  # of each: verdict, message, hint and check


BEGUN_RESTORE = Record(
    "restore-begun.json",
    BegunRestore,
    about="The target of a `haop restore cluster` or `haop copy` that has not started its data yet.",
    deleted=Deleted.WITH_DATA,
)
