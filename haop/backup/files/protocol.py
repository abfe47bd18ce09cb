"""The jobs of the container that runs restic, and their results. Both sides always have the same code.

The container reads its job from a file. Each line that it prints is JSON, with "progress", "result", "error" or "lost".
A container that is shared then waits for a further job.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from haop.backup.files.emptied import Contents
from haop.backup.files.manifest import Manifest
from haop.errors import HaopError

WORK = "/work"  # a volume that is deleted with the container
# The mark is written after the file, and has the job's number. The worker must not delete a mark: Docker sets the
# owner of a file after writing it, and fails if the file is gone.
JOB_FILE, JOB_MARK = "job.json", "job-{number}.complete"
CACHE, BACKUPS, HOST = "/cache", "/backups", "/host"  # mount points
STAGING = ".haop-restore"  # in a mount, while a restore downloads its files
# The tags of a snapshot, as KEY=VALUE. restic adds `REPAIRED`.
NAME, PAIRED, REHEARSAL, REPAIRED = "name", "paired", "rehearsal", "repaired"
REPLACES = "replaces"  # the ID of an attempt whose manifest lacks problems; a store may refuse to delete it
PREVIOUS = "previous"  # the ID of the snapshot before it: after a correction of the clock, that has a later time
WAL_POSITION, PREVIOUS_END = "wal", "previous-end"  # TIMELINE:LSN at its start, and at the end of the one before it

INTERIM, DEPLOYED = "interim", "deployed"  # It is one between the hourly ones; it is the first after a deployment.
ATTACHMENT, ATTACHED_FILE = "attachment", "/attachment"  # This is an image or a dump; see `attachments.py`.
DUMPED_FILES = "dumped-files"  # the number of live files that its dumps replace
MOVED = "moved"  # It is the last one of a planned move, and the store had all commits before it.
VERSION = "version"  # `Manifest.version`
NEEDS = "needs"  # the IDs of `Manifest.needed_snapshots`, joined by "+"


class SnapshotsLost(HaopError):
    """Objects of the repository are gone. The job has changed nothing, so that the loss is recorded first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """A snapshot as restic lists it. Times are seconds since 1970."""

    id: str
    began: float
    ended: float
    cluster_id: str  # restic's "host"
    tags: Mapping[str, str] = field(default_factory=dict)
    files: int = 0
    bytes: int = 0


@dataclass(frozen=True, slots=True)
class Inspect:
    """List the repository, and raise `SnapshotsLost` if a snapshot cannot build on it."""

    previous: str = ""  # the ID of this cluster's newest snapshot
    is_loss_reported: bool = False  # a snapshot then begins a new repository


@dataclass(frozen=True, slots=True, kw_only=True)
class Opening:
    """How a job that stores a snapshot opens the repository."""

    is_behind_closed_folder: bool = False  # see `Selection`
    takes_over: bool = False  # This machine has just become production, so any lock is that of its predecessor.
    inspection: Inspect | None = Inspect()  # None during a repair, which stores the missing data again


@dataclass(frozen=True, slots=True)
class Attach:
    """Store the container's input. The result is the ID of its snapshot."""

    name: str
    opening: Opening


@dataclass(frozen=True, slots=True)
class Fetch:
    """Write an attachment and then `end` to the container's output, and any error to its errors.

    Docker drops the output that is unread shortly after a container's end, so the job then waits to be stopped.
    """

    snapshot: str
    end: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Take:
    """Take a snapshot. The result is `Taken`."""

    manifest: Manifest
    skipped: tuple[str, ...]  # paths of the snapshot
    excluded: tuple[tuple[str, str], ...]  # a mount's path, and a pattern below it
    tags: Mapping[str, str]
    known_sqlite_files: tuple[str, ...]
    examined_at: float  # a file that has not changed since then is SQLite's only if it is known
    contents: tuple[Contents, ...] = ()  # see `Status`
    emptied: tuple[Contents, ...] = ()  # likewise
    missing: tuple[str, ...] = ()  # the names of the selected mounts that do not exist
    rereads: bool = False  # also unchanged files
    checks: bool = False  # the repository's structure afterwards
    opening: Opening = Opening()
    removed_services: tuple[str, ...] = ()  # They have no container, so their record comes from the snapshot before.


@dataclass(frozen=True, slots=True, kw_only=True)
class StructureCheck:
    """The result of the check that `Take.checks` asks for, or that a changed listing has made necessary."""

    damage: str = ""
    failure: str = ""  # why the check has no result


@dataclass(frozen=True, slots=True, kw_only=True)
class Taken:
    snapshot: str  # its ID
    files: int
    bytes: int
    sqlite_files: tuple[str, ...]
    waiting_sqlite_files: tuple[str, ...] = ()  # those with a copy for which their writers have to wait
    contents: tuple[Contents, ...]
    emptied: tuple[Contents, ...]  # since the snapshot before
    lacking: tuple[Contents, ...]  # of these and of the earlier ones: those whose files are not back
    problems: tuple[str, ...]  # with single files
    refuses_deletion: bool
    began: float = 0  # as in `Snapshot`; 0 if restic does not say
    check: StructureCheck = StructureCheck()


@dataclass(frozen=True, slots=True, kw_only=True)
class RetainedBackup:
    """A backup of the database that exists."""

    id: str
    ended: float
    has_later_wal: bool  # else the database can be restored to this backup, but not to the time after it


@dataclass(frozen=True, slots=True, kw_only=True)
class Prune:
    """Remove the expired snapshots. The result is their number."""

    keep_seconds: float
    held: tuple[
        float, ...
    ] = ()  # the times of the last snapshots of emptied mounts, which stay even if they are interim
    backups: tuple[RetainedBackup, ...] = ()  # Empty if there is no database, or its backups are on another machine.
    moments: tuple[float, ...] = ()  # further times whose snapshots stay beyond `keep_seconds`
    kept: Mapping[str, float] = field(default_factory=dict)  # the end of each kept backup on another machine, by its ID


@dataclass(frozen=True, slots=True)
class Check:
    """Verify the repository. The result describes the damage, or is empty."""

    reads_all: bool


@dataclass(frozen=True, slots=True)
class Repair:
    """Drop damaged data, so that a snapshot can store it again; or mark the snapshots that still lack data."""

    of_snapshots: bool


@dataclass(frozen=True, slots=True)
class ListSnapshots:
    """List the snapshots, and read the manifest that a restore will probably need. The result is `Listing`."""

    time: float | None  # of the restore's target; None: unknown, or the latest state


@dataclass(frozen=True, slots=True)
class Listing:
    snapshots: tuple[Snapshot, ...]  # the oldest first
    manifests: Mapping[str, Manifest]  # by the snapshot's ID


@dataclass(frozen=True, slots=True)
class ReadManifest:
    snapshot: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FindDeleted:
    """Find the uploads of a snapshot that are gone. The result is `DeletedUploads`."""

    snapshot: str
    later: str | None  # a snapshot whose files were deleted too late
    mounts: tuple[str, ...]  # their paths in the snapshot, which the container has too
    since: float  # a folder that was not modified since has lost its files too early


@dataclass(frozen=True, slots=True)
class DeletedUploads:
    files: int
    paths: tuple[str, ...]  # of the first files, or of their folders if those are gone too


@dataclass(frozen=True, slots=True, kw_only=True)
class Refill:
    """A mount that was emptied, and the last snapshot that has its files."""

    snapshot: str
    manifest: Manifest  # of that snapshot
    source: str  # the mount's path in that snapshot
    path: str  # and in the snapshot that is restored; a deployment may have renamed the mount
    is_gone: bool  # the latter has no such path


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """Where a mount of a snapshot goes."""

    path: str  # in the snapshot
    folder: str  # in the container
    file_name: str = ""  # in that folder, for a single file
    only: str = ""  # a path relative to the mount
    other_name: str = ""  # for `only`, if that exists and is no empty folder
    closed: tuple[str, ...] = ()  # paths relative to the mount that are the database's today


@dataclass(frozen=True, slots=True, kw_only=True)
class Restore:
    """Restore files without replacing any. The result is `RestoredFiles`."""

    manifest: Manifest
    placements: tuple[Placement, ...]
    snapshot: str
    following: str | None  # the snapshot whose new files are added
    until: float  # if they are older than this
    only_additions: bool
    is_resumable: bool  # a failure leaves the downloads for the next attempt
    refills: tuple[Refill, ...] = ()
    loaded: Mapping[str, str] = field(default_factory=dict)  # the container's folder with the loaded dump of a service
    stages_only: bool = False  # the files stay in the staging folder, for a `Swap`
    user: int  # this machine's operator
    group: int


@dataclass(slots=True, kw_only=True)
class RestoredFiles:
    found: bool = False  # whether the snapshots have anything for the placements
    kept: list[str] = field(default_factory=list)  # paths of the container that have other content, or additional code
    unfilled: dict[str, str] = field(default_factory=dict)  # why a `Refill` has failed, by its path
    outdated: list[str] = field(default_factory=list)  # paths for which a `Refill` has displaced a later version
    has_other_name: bool = False
    files: int = 0  # and links, that the snapshots have for the placements
    is_folder: bool = False  # the wanted path of the last placement


@dataclass(frozen=True, slots=True, kw_only=True)
class FindFiles:
    """The result says whether a folder of the container has any file."""

    top: str
    closed: tuple[str, ...]  # see `Swap`


@dataclass(frozen=True, slots=True, kw_only=True)
class Swap:
    """Put staged files in place of the present ones. The result says whether there were any to keep."""

    top: str  # the folder or volume in the container; all other paths and patterns but `kept` are relative to it
    only: str  # the path to replace
    kept: str  # in the container
    closed: tuple[str, ...] = ()  # patterns of PostgreSQL's and haop's paths, which always stay
    excluded: tuple[str, ...] = ()  # patterns of the paths that stay unless the snapshot has them
    mounts: tuple[str, ...] = ()  # the paths that containers mount
    is_sqlite: bool = False  # the path is a SQLite file


@dataclass(frozen=True, slots=True, kw_only=True)
class Settle:
    """Take back a `Swap` with these fields, unless it is complete. The result says whether replaced files are kept."""

    top: str
    only: str
    kept: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CompareVersion:
    """Compare the present files with those of an earlier version. The result is `Differences`.

    The container has each mount at its path in the snapshots, and all paths are those of the snapshots.
    """

    manifest: Manifest  # of `data`
    data: Snapshot  # the last one before the deployment
    code: Snapshot  # for mounted code, which was in use at once; it is older than the deployment's checkout
    folder: Snapshot  # for the files from which the earlier containers were made
    until: float  # A file that has not changed since then is as the earlier version has left it.
    checkout_since: float  # A change between these two times is a part of the deployment.
    checkout_until: float
    mounted: tuple[str, ...]  # the mounts that a container has
    written: tuple[str, ...]  # those of them to which a container may write
    of_servers: tuple[str, ...]  # those of them that have the files of a database server
    only_code: bool
    skipped: tuple[str, ...]  # patterns
    tracked: tuple[str, ...]  # by git
    texts: tuple[str, ...] = ()  # the files of `folder` whose content is wanted


@dataclass(frozen=True, slots=True, kw_only=True)
class Differences:
    """The paths that a return to an earlier version changes."""

    code: tuple[str, ...] = ()  # changed or deleted
    new_code: tuple[str, ...] = ()
    changed: tuple[str, ...] = ()  # uploads and other data
    deleted: tuple[str, ...] = ()  # likewise
    databases: tuple[str, ...] = ()  # folders and SQLite files, which go back as a whole
    texts: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class StageVersion:
    """Download the files that differ, and write down what `InstallVersion` has to do. The result is `Differences`."""

    comparison: CompareVersion
    tops: tuple[str, ...]  # the container's mounts
    replaces_changed: bool
    databases: tuple[str, ...]  # of `Differences`
    loaded: Mapping[str, str]  # see `Restore`


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallVersion:
    """Put the staged files into place; after a kill it goes on. The result is `Installed`."""

    tops: tuple[str, ...]
    saved_at: float  # A file that was written later is in no snapshot, and so stays.


@dataclass(frozen=True, slots=True)
class Installed:
    left: tuple[str, ...]  # files that were written after `saved_at`
    lost: tuple[str, ...]  # mounts whose staged files somebody has deleted


@dataclass(frozen=True, slots=True)
class DiscardVersion:
    """Delete the staged files."""

    tops: tuple[str, ...]
