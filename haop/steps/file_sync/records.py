"""What the file sync stores among the records; `store.py` describes its volume."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from haop.core.state.record import Deleted, Entry, Kind, Record
from haop.model.application_report import FileSyncStatus


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncedMount:
    """A folder or volume that is synced. If it lies in another mount, its files belong to the inner mount."""

    name: str  # the same on both machines: ".", "./uploads", "/srv/media", or a volume's key in the Compose file
    location: str  # on this machine: an absolute path without symbolic links, or Docker's name of a volume
    maps_operator: bool = False  # the files of one machine's operator belong to the operator of the other
    labels: Mapping[str, str] = field(default_factory=dict)  # with which Compose would create the volume

    @property
    def is_volume(self) -> bool:
        return not self.location.startswith("/")


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncedMounts:
    """The mounts that this machine syncs, and the paths in them that are left out."""

    places: tuple[SyncedMount, ...]  # the mounts, under their stored name
    user: int  # this machine's operator
    group: int
    private: tuple[str, ...]  # paths without symbolic links that are never copied, such as the project folder
    private_prefixes: tuple[str, ...] = ()  # the beginnings of further such paths, beside a node's data directory
    folder: str = ""  # of the Compose project; it shows a rename
    declined: tuple[str, ...] = ()  # names of mounts that cannot be copied, as the plan has said
    # The name of each service's image. The guard reads no Compose file, and a job may have no container.
    images: Mapping[str, str] = field(default_factory=dict)

    def has(self, name: str, location: str) -> bool:
        """Return whether a mount was chosen before, under this name or as a part of another mount."""
        return any(each.name == name for each in self.places) or self.includes(location)

    def includes(self, location: str) -> bool:
        """Return whether a volume or a folder is copied, as a mount or as a part of one."""
        if any(map(Path(location).is_relative_to, self.private)):
            return False
        return any(Path(location).is_relative_to(each.location) for each in self.places)


# It is not in the link's folder, so the other machine cannot add a mount.
SYNCED_MOUNTS = Record(
    "places.json",
    SyncedMounts,
    about="The application's folders and volumes that the follower copies.",
    deleted=Deleted.WITH_PAIRING,
    repair="delete it; then on the follower: haop follow --files",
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
