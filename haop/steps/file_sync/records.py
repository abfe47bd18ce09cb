"""What the file sync stores among the records; `store.py` describes its volume."""

from dataclasses import dataclass

from haop.application.synced_mounts import SyncedMounts
from haop.core.state.record import Deleted, Entry, Kind, Record
from haop.model.application_report import FileSyncStatus

# It is not in the link's folder, so only this machine decides whether a mount is added.
SYNCED_MOUNTS = Record(
    "places.json",
    SyncedMounts,
    about="The application's folders and volumes that the follower copies.",
    deleted=Deleted.WITH_PAIRING,
    repair="delete it; then on the follower: haop follow",
    reserved=True,
    indented=True,
)


@dataclass(frozen=True, slots=True)
class TermAsSource:
    term: int  # the last one in which this machine was the source
    since: float = 0


TERM_AS_SOURCE = Record(
    "served.json",
    TermAsSource,
    about="When this machine was last the source of the application's files.",
    deleted=Deleted.WITH_DATA,
    repair="delete it",
    reserved=True,
    indented=True,
)
CONTAINER_LOCK = Entry(
    ".files-lock", about="A command or the guard holds it while it changes the file sync's container.", kind=Kind.LOCK
)
SYNC_SOCKET = Entry(
    "link/files",
    about="The source's guard answers the link's requests for files here.",
    kind=Kind.SOCKET,
    deleted=Deleted.WITH_PAIRING,
)
SYNC_REQUEST = Record(
    "link/round",
    str,
    about="A command writes a new word here, to get a sync at once.",
    deleted=Deleted.WITH_PAIRING,
    durable=False,
)


@dataclass(frozen=True, slots=True)
class EditedFiles:
    term: int
    paths: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AcknowledgedDeletions:
    deletions: tuple[float, ...]


SYNC_STATUS = Record(
    "link/copied.json",
    FileSyncStatus,
    about="How far the follower's sync of the application's files has come.",
    deleted=Deleted.WITH_PAIRING,
)
EDITED_FILES = Record(
    "link/edited.json",
    EditedFiles,
    about="The application's files that were changed on the follower.",
    deleted=Deleted.WITH_PAIRING,
)
ACKNOWLEDGED_DELETIONS = Record(
    "link/acknowledged.json",
    AcknowledgedDeletions,
    about="The held deletions of files that `haop acknowledge` has accepted.",
    deleted=Deleted.WITH_PAIRING,
    reserved=True,
    indented=True,
)
