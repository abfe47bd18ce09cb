"""What each snapshot says about itself. The paths and the names of the fields are a stored format. Pure."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any

from haop.application.docker_record import DockerRecord, service_of
from haop.application.mount_names import COMPOSE_FOLDER
from haop.model.application_report import Image

ROOT = "/files"  # of each snapshot
MANIFEST = f"{ROOT}/manifest.json"
SQLITE_COPIES = f"{ROOT}/sqlite"  # it repeats the paths below `ROOT`
CONFIGURATION = "com.docker.compose.config-hash"  # a container's label
MYSQL, POSTGRES, REDIS = "mysql", "postgres", "redis"  # the kinds of dumps


@dataclass(frozen=True, slots=True, kw_only=True)
class Mount:
    """A folder, volume or single file of the application."""

    name: str  # ".", "./uploads", "/srv/media", or a volume's key in the Compose file
    source: str  # as `DeclaredMount` has it, valid on any machine
    location: str  # on the machine that took the snapshot: a path without symbolic links, or a volume's name
    is_file: bool = False
    is_data: bool = False  # a service that is no database writes to it, and it is no folder of code
    targets: tuple[str, ...] = ()  # "TARGET of SERVICE"; they stay if a deployment renames the mount
    is_external: bool = False
    is_private: bool = False  # a folder above it keeps other users out
    users: tuple[int, ...] = ()  # of the services that mount it

    @property
    def path(self) -> str:
        """The path in a snapshot."""
        return snapshot_path(self.location)


@dataclass(frozen=True, slots=True, kw_only=True)
class Dump:
    """A consistent copy of a service's database, which the snapshot has in place of the server's live files."""

    kind: str
    at: float
    top: str  # the snapshot's path of the mount with those files
    target: str  # that mount's path in the container
    subpath: str = ""  # the part of the volume that the container has
    live: tuple[str, ...]  # patterns below `top`; for Redis the first one is its append-only file
    snapshot: str = ""  # the attachment with the dump
    bytes: int = 0
    rdb_file: str = ""  # Redis has no attachment, but this file below `top`

    @property
    def folder(self) -> str:
        """The snapshot's path of the folder with the live files."""
        return str(PurePosixPath(self.top, self.live[0]).parent)


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """The application at the time of a snapshot."""

    project: dict[str, Any]  # the fields of `ComposeProject`
    project_name: str  # as `DeclaredProject` has it
    has_compose_files: bool = True  # Without them on the machine's disk, the stack returns from Docker's record alone.
    database: str = ""  # The service of the first database; empty if the stack has none.
    further_databases: tuple[str, ...] = ()
    data_path: str = "."  # of its `PGDATA` in its volume; any other than "." leaves room for the application's files
    user: int  # the operator
    group: int
    mounts: tuple[Mount, ...]
    left_out: tuple[str, ...] = ()  # the names of mounts and paths that have files of the application, too
    images: Mapping[str, Image] = field(default_factory=dict)  # of each service's container
    running: tuple[str, ...] = ()  # services
    deployed_at: Mapping[str, float] = field(default_factory=dict)  # when each service's container was created
    configurations: Mapping[str, str] = field(default_factory=dict)  # Compose's hash of each service
    settings: Mapping[str, str] = field(default_factory=dict)  # haop's digest, which no update of Compose changes
    problems: tuple[str, ...] = ()  # why files are missing: unreadable ones, and mounts that are gone or emptied
    full_at: Mapping[str, float] = field(default_factory=dict)  # when each emptied mount last had its files
    file_counts: Mapping[str, int] = field(default_factory=dict)  # of each mount that has files
    path_checksums: Mapping[str, tuple[int, ...]] = field(default_factory=dict)  # of the mounts with few files
    sqlite_files: tuple[str, ...] = ()  # paths that have a consistent copy
    database_paths: tuple[str, ...] = ()  # files and folders of databases, which were read while in use
    earlier_copies: Mapping[str, str] = field(default_factory=dict)  # the snapshot with the copy of a SQLite file
    docker: DockerRecord = DockerRecord()  # noqa: RUF009 - it is frozen
    stored_images: Mapping[str, str] = field(default_factory=dict)  # the attachment of each image, by the image's ID
    dumps: Mapping[str, Dump] = field(default_factory=dict)  # by service

    @property
    def live_files(self) -> list[tuple[str, str]]:
        """The files that the dumps replace: a mount's path, and a pattern below it."""
        return [(dump.top, pattern) for dump in self.dumps.values() for pattern in dump.live]

    @property
    def needed_snapshots(self) -> list[str]:
        """The IDs of the other snapshots that a restore of this one reads."""
        dumps = (dump.snapshot for dump in self.dumps.values() if dump.snapshot)
        return sorted({*self.stored_images.values(), *dumps, *self.earlier_copies.values()})

    @property
    def databases(self) -> tuple[str, ...]:
        """The services of all databases."""
        return (self.database, *self.further_databases) if self.database else ()

    @property
    def folder(self) -> str:
        """The Compose folder without symbolic links; empty if the snapshot lacks it."""
        return next((mount.location for mount in self.mounts if mount.name == COMPOSE_FOLDER), "")

    @property
    def service_versions(self) -> dict[str, tuple[str, str]]:
        """The image's ID and the digest of the settings of each recorded service, without the databases."""
        services = sorted({*map(service_of, self.docker.all_containers)} & self.images.keys() - {*self.databases})
        return {service: (self.images[service].id, self.settings.get(service, "")) for service in services}

    @property
    def version(self) -> str:
        """A digest that changes with each deployment, but not if the same containers are created again."""
        return hashlib.sha256(ascii((self.folder, self.service_versions)).encode()).hexdigest()[:16]

    def with_removed(self, earlier: Manifest, services: Sequence[str]) -> Manifest:
        """Add what an earlier manifest has recorded of these services, which have no container now."""
        settings = {service: digest for service, digest in earlier.settings.items() if service in services}
        record = self.docker.with_removed(earlier.docker, services)
        return replace(self, docker=record, settings={**settings, **self.settings})

    def mount_of(self, path: str) -> Mount:
        """Return the innermost mount that has this path of the snapshot."""
        around = (each for each in self.mounts if f"{path}/".startswith(f"{each.path}/"))
        return max(around, key=lambda each: len(each.location))

    def has_database_at(self, path: str) -> bool:
        """Return whether a path of the snapshot is a SQLite file, or the folder of another database."""
        return path in self.database_paths or path in self.sqlite_files


def snapshot_path(location: str) -> str:
    """Return the path that a snapshot has for a path of the machine, or for a volume.

    >>> snapshot_path("/srv/shop"), snapshot_path("shop_uploads")
    ('/files/host/srv/shop', '/files/volumes/shop_uploads')
    """
    return f"{ROOT}/host{location}" if location.startswith("/") else f"{ROOT}/volumes/{location}"


def sqlite_copy_path(path: str) -> str:
    """Return the path of the consistent copy of a SQLite file in a snapshot."""
    return SQLITE_COPIES + path.removeprefix(ROOT)


def outermost(mounts: Iterable[Mount]) -> list[Mount]:
    """Return the mounts that lie in no other. Docker gets only these: an inner one may have become a link."""
    by_path = {PurePosixPath(each.path): each for each in mounts}
    return [each for path, each in by_path.items() if by_path.keys().isdisjoint(path.parents)]
