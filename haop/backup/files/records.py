"""What the backup of the application's files stores among the records."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any

from haop.application.mount_names import image_name
from haop.backup.files.emptied import Contents
from haop.backup.files.manifest import Dump, Manifest
from haop.core.state.record import Deleted, Entry, Kind, Record
from haop.model.application_report import Image


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """The mounts that are backed up, as `haop up` or a later snapshot has found them."""

    manifest: Manifest  # without what only a snapshot finds
    private: tuple[str, ...]  # paths within the mounts that are left out, such as the database's data
    private_prefixes: tuple[str, ...] = ()  # the beginnings of further such paths
    omitted: Mapping[str, str]  # the other mounts by name, with the reason
    known: tuple[str, ...]  # the paths and volumes that are no new mounts
    closed: Mapping[str, str]  # the data, backups and folders of this cluster and of its predecessors
    unsaved: Mapping[str, str] = field(default_factory=dict)  # those omitted ones whose files a restore would lack
    services: tuple[str, ...] = ()  # that the Compose files or the containers have
    machine: str = ""
    repository: str | None = None  # the folder for backups on this machine
    is_behind_closed_folder: bool = False  # Other users cannot reach that folder, whatever its mode is.
    layout: dict[str, Any] = field(default_factory=dict)  # the fields of `Layout`; 0.5.0 did not store them

    @property
    def excludable(self) -> list[str]:
        """The names that `exclude` takes: those of all mounts, and of the images."""
        return [*(mount.name for mount in self.manifest.mounts), *self.omitted, *map(image_name, self.services)]

    def includes(self, location: str) -> bool:
        """Return whether a path or a volume is backed up, as a mount or as a part of one."""
        is_below = PurePosixPath(location).is_relative_to
        return any(is_below(each.location) for each in self.manifest.mounts) and not any(map(is_below, self.private))


@dataclass(frozen=True, slots=True, kw_only=True)
class Watch:
    """Where haop looks for changes since the newest snapshot."""

    mounts: Mapping[str, str]  # the snapshot's path of each volume and path of the machine
    containers: str  # `docker_record.digest` of the snapshot's record
    since: float  # when restic began to read the mounts, after the dumps
    ignored: tuple[str, ...]  # patterns of the snapshot's paths


@dataclass(frozen=True, slots=True)
class Dumped:
    """The dumps of a snapshot, and why a service has none."""

    dumps: Mapping[str, Dump] = field(default_factory=dict)  # by service
    problems: Mapping[str, str] = field(default_factory=dict)  # likewise
    settled: tuple[str, ...] = ()  # the services that an interim snapshot need not examine again

    def of(self, services: Collection[str]) -> Dumped:
        """Return the part about these services."""
        return Dumped(
            {service: dump for service, dump in self.dumps.items() if service in services},
            {service: problem for service, problem in self.problems.items() if service in services},
            tuple(service for service in self.settled if service in services),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """The results of the last jobs. Times are seconds since 1970; 0: never."""

    destination: str = ""
    server: str | None = None  # of the destination: its endpoint or SFTP host; None: not recorded
    machine: str = ""
    resumed_at: float = 0  # by `haop up`
    attempted_at: float = 0
    taken_at: float = 0  # when the job of the newest snapshot began
    renewed_at: float = 0  # likewise of the newest one that is no interim snapshot, and so has new dumps
    seconds: float = 0  # for which that one has run
    looked_at: float = 0  # for changes; the end of a snapshot counts too
    watch: Watch | None = None
    listed_at: float = 0  # that snapshot's own time, by which a restore names it
    snapshot: str = ""  # its ID
    checked_at: float = 0
    pruned_at: float = 0
    files: int = 0
    bytes: int = 0
    wal_at_end: str = ""
    selection: str = ""  # a digest of the mounts that `haop up` had selected before the newest snapshot
    latest: Selection | None = None  # the mounts of the newest snapshot
    versions: Mapping[str, str] = field(default_factory=dict)  # of each service's container at that time
    images: Mapping[str, Image] = field(default_factory=dict)
    stored_images: Mapping[str, str] = field(default_factory=dict)  # see `Manifest`
    dumped: Dumped = Dumped()
    sqlite_files: tuple[str, ...] = ()
    sqlite_copies: Mapping[str, str] = field(default_factory=dict)  # the snapshot with a copy that made writers wait
    contents: tuple[Contents, ...] = ()  # of the newest snapshot
    emptied: tuple[Contents, ...] = ()  # what mounts had before they were emptied; until `haop acknowledge`
    kept: Mapping[str, float] = field(default_factory=dict)  # over hosts, the end of each backup of `haop backup keep`
    names_loss: bool = False  # the newest snapshot lacks their files, and a restore of it says so
    is_paused: bool = False  # the database was last seen with other data than its backups
    has_stood_by: bool = False  # This machine was a rehearsal or a follower at the newest snapshot, or since.
    new_mounts: tuple[str, ...] = ()
    problems: Mapping[str, str] = field(default_factory=dict)  # by the kind of job
    damage: str = ""
    refuses_deletion: bool = False
    loss: str = ""  # what the repository has lacked, so that all files were stored again
    lost_at: float = 0  # when that was found

    @property
    def snapshot_at(self) -> float:
        """The time of the newest snapshot; 0 if there is none."""
        return max(self.taken_at, self.listed_at) if self.taken_at else 0

    def without_snapshots(self) -> Status:
        """Return the status of a repository that lacks the snapshots so far, and their attachments."""
        return replace(self, taken_at=0, snapshot="", damage="", stored_images={}, dumped=Dumped(), sqlite_copies={})


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """The first start of a container of the stack."""

    at: float
    container: str  # its ID
    service: str
    image: str  # the ID with which Compose has labelled it
    is_one_off: bool  # of `docker compose run`


@dataclass(frozen=True, slots=True, kw_only=True)
class Replacement:
    """A `haop restore file --replace` that has begun."""

    path: str  # for the operator
    kept_as: str  # likewise
    project: str  # of Compose
    mounts: Mapping[str, str]  # of the container that swaps the files; the first one has the path
    top: str  # see `Swap`
    only: str
    kept: str
    stopped: Mapping[str, str] = field(default_factory=dict)  # the service by the container's ID
    is_settled: bool = False  # only the start of the containers is left

    @property
    def services(self) -> str:
        """The names of the stopped services."""
        return ", ".join(sorted({*self.stopped.values()}))


SNAPSHOT_LOCK = Entry(
    "file-backup.lock",
    about="Held during a snapshot of the application's files, so that no image is uploaded twice.",
    kind=Kind.LOCK,
)
REPLACEMENT = Record(
    "file-replacement.json",
    Replacement,
    about="The `haop restore file --replace` that has begun, and the containers that it has stopped.",
)
STARTS = Record(
    "container-starts.json",
    tuple[Start, ...],
    about="When the application's last containers first started, which tells when a new version began to write.",
    deleted=Deleted.WITH_DATA,
)
SELECTION = Record(
    "file-backup.json",
    Selection,
    about="The application's folders, volumes and files that are backed up.",
    deleted=Deleted.WITH_DATA,
    indented=True,
)
STATUS = Record(
    "file-backup-status.json",
    Status,
    about="When the application's files were last backed up, tested and pruned. Over hosts etcd has it.",
    deleted=Deleted.WITH_DATA,
)
