"""Finds the paths and volumes that file sync must never read or write. Each machine decides that for itself."""

import os
import pwd
import re
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from haop.application import declared
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.nesting import is_below, is_in
from haop.application.omissions import Omission
from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.core.project import private_folder
from haop.core.project.location import adopted_projects
from haop.core.state import directory
from haop.model.config.spec import ClusterSpec

_SYSTEM_TREES = (
    "/bin", "/boot", "/dev", "/etc", "/lib", "/lib32", "/lib64", "/proc", "/run", "/sbin", "/snap", "/sys", "/usr",
    "/var/lib/apt", "/var/lib/containerd", "/var/lib/containers", "/var/lib/docker", "/var/lib/dpkg", "/var/lib/rpm",
    "/var/lib/systemd", "/var/log/journal", "/var/run", "/var/spool/cron",
)  # fmt: skip
# An application may have a folder in one of these.
_SYSTEM_FOLDERS = ("/", "/home", "/opt", "/tmp", "/var", "/var/cache", "/var/lib", "/var/log", "/var/spool", "/var/tmp")  # noqa: S108 - only compared
# They have a user's keys, or decide what runs as that user.
_PRIVATE_HOME_ENTRIES = (
    ".aws", ".bash_aliases", ".bash_login", ".bash_logout", ".bash_profile", ".bashrc", ".cache", ".config", ".docker",
    ".gitconfig", ".gnupg", ".kube", ".local", ".netrc", ".pam_environment", ".pgpass", ".profile", ".ssh", ".zlogin",
    ".zprofile", ".zshenv", ".zshrc", "bin",
)  # fmt: skip
# Applications keep their settings and data in folders of these, beside those of the system and the user's keys.
_SHARED_TREES = re.compile(r"/etc|/usr|.*/\.(cache|config|local)")
_OF_APPLICATION = re.compile(
    r"""/etc/(?!(apt|ca-certificates|cron[^/]*|docker|fstab|g?shadow|group|host[^/]*|localtime|[^/]*-release|machine-id
            |mtab|nsswitch\.conf|pam\.d|passwd|pki|profile[^/]*|resolv\.conf|security|ssh|ssl/certs/ca-[^/]*|sudoers[^/]*
            |systemd|timezone|udev)(/|$)|ssl(/certs)?$).+
        |/usr/local/(?!(bin|lib|sbin|share/ca-certificates)(/|$)|(etc|share)$).+
        |.*/\.(cache|config|local|local/share|local/state)/(?!(autostart|bin|containers|docker|environment\.d|fish|gcloud
            |gh|git|keyrings|lib|rclone|share|sops|state|systemd)(/|$)).+""",
    re.VERBOSE,
)
_FIRST_USER = 1000  # the home of a system account is its service's data
_SHARED = re.compile(r"nfs4?|cifs|smb3|9p|afs|ceph|gfs2|lustre|ocfs2|virtiofs|fuse\.(?!mergerfs|gocryptfs|.*overlay).+")
_VOLUME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]+")


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnFiles:
    """What haop keeps on this machine for a stack."""

    folder: str | None = None  # The project folder, which need not exist yet.
    volume_prefixes: tuple[str, ...] = ()
    data_volumes: tuple[str, ...] = ()  # The nodes have taken these over.

    @classmethod
    def of(cls, root: Path, spec: ClusterSpec) -> Self:
        """Return the files of the project in this folder."""
        spec = spec.whole or spec
        prefixes = (f"{spec.name}_", spec.application.endpoint_volume)
        return cls(folder=str(root), volume_prefixes=prefixes, data_volumes=tuple(spec.application.volumes.values()))

    @property
    def folder_name(self) -> str:
        """The last part of the project folder's path; empty without such a folder."""
        return Path(self.folder).name if self.folder else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MountLimits:
    """The paths and volumes of this machine that file sync must not touch, with symbolic links resolved."""

    folder: str  # of the Compose project
    closed: Mapping[str, str]  # volumes, and paths with all below them; each with the reason
    system: Collection[str]  # likewise, but the Compose folder may lie in one
    homes: Collection[str]
    volume_prefixes: tuple[str, ...]  # of the cluster's volumes, which may not exist yet
    bound: Mapping[str, str]  # the existing volumes that stand for a folder
    closed_prefixes: tuple[str, ...] = ()  # the beginnings of further paths of the database
    is_for_snapshots: bool = False  # They also get an application's folders below /etc, ~/.config and their like.

    def with_data(self, data: DataDirectory) -> Self:
        """Return the limits with the database's files closed. The rest of their volume is open."""
        tops = _path_variants([data.volume, *([self.bound[data.volume]] if data.volume in self.bound else [])])
        closed = {
            path: why for path, why in self.closed.items() if not (path in tops and why == Omission.DATABASE_DATA)
        }
        paths = _path_variants(path for top in tops for path in data.paths(top))
        return replace(
            self,
            closed=closed | dict.fromkeys(sorted(paths), Omission.DATABASE_DATA),
            closed_prefixes=tuple(sorted({*self.closed_prefixes, *(p for top in tops for p in data.prefixes(top))})),
        )

    def has_data(self, location: str) -> bool:
        """Return whether the database has files below a folder, or in a volume."""
        return any(why == Omission.DATABASE_DATA and is_below(each, location) for each, why in self.closed.items())

    def why_not(self, location: str) -> str | None:
        """Return why a folder or a volume must not be synced; None if it may be."""
        for each, reason in self.closed.items():
            if is_in(location, each):
                return reason
        if not location.startswith("/"):
            if not _VOLUME.fullmatch(location):
                return Omission.INVALID_NAME
            return Omission.HAOP_FILES if location.startswith(self.volume_prefixes) else None
        if location in self.homes and location != self.folder:
            return Omission.USER_HOME
        trees = [tree for tree in self.system if is_in(location, tree)]
        if is_in(location, self.folder):
            trees = [tree for tree in trees if not is_below(self.folder, tree)]
        if self.is_for_snapshots and _OF_APPLICATION.fullmatch(location):
            trees = [tree for tree in trees if not _SHARED_TREES.fullmatch(tree)]
        return Omission.SYSTEM_PATH if trees or location in _SYSTEM_FOLDERS else None

    def private(self, locations: Collection[str]) -> set[str]:
        """Return the protected paths within these mounts, which a sync leaves out."""
        paths = {*self.closed, *self.system, *self.homes} - {self.folder}
        if self.folder in self.homes:
            hidden = (each for each in Path(self.folder).glob(".*") if not each.name.startswith((".env", ".dockeri")))
            paths |= {*map(str, hidden)}
        return paths_inside(paths, locations)


def detect_limits(
    root: Path, spec: ClusterSpec, project: ComposeProject, *, data: DataDirectory | None, repositories: Iterable[str]
) -> MountLimits:
    """Return the paths and volumes that file sync must not read or write on this machine.

    Args:
        root: the project folder of the cluster, which need not exist yet.
        spec: that cluster.
        project: the application.
        data: where the application's database service had its data.
        repositories: the folders and volumes with haop's backups.
    """
    limits = of_machine(OwnFiles.of(root, spec), project, repositories)
    return limits.with_data(data) if data else limits


def of_machine(own_files: OwnFiles, project: ComposeProject, repositories: Iterable[str]) -> MountLimits:
    """Return the limits that the system, the users' homes, haop's own files and its backups set for a project."""
    folder = os.path.realpath(project.folder)
    docker_root, volumes = _docker_root_and_volumes()
    bound, closed = {}, dict(_shared_file_systems())
    for each in volumes:
        name, options = each["Name"], each.get("Options") or {}
        if device := declared.bound_folder(options):
            bound[name] = os.path.realpath(device)
        if storage := declared.storage_of(each["Driver"], options):
            closed[name] = storage_omission(storage)
        if IDENTITY in (each.get("Labels") or {}):
            closed[name] = Omission.HAOP_FILES
    roots = [*adopted_projects(Path(folder))]
    if own_files.folder:
        roots.append(Path(own_files.folder))
    private = (each.parent for each in map(private_folder.of, roots) if each)
    closed |= dict.fromkeys(_path_variants([*roots, *private, directory.ROOT]), Omission.HAOP_FILES)
    closed |= dict.fromkeys(_path_variants(repositories), Omission.BACKUPS)
    homes = _path_variants(
        [Path.home(), *(each.pw_dir for each in pwd.getpwall() if not 0 < each.pw_uid < _FIRST_USER)]
    )
    of_homes = (Path(home, name) for home in homes for name in _PRIVATE_HOME_ENTRIES)
    limits = MountLimits(
        folder=folder,
        closed=closed,
        system=sorted(_path_variants([*_SYSTEM_TREES, docker_root, sys.prefix, *of_homes])),
        homes=sorted(homes),
        volume_prefixes=own_files.volume_prefixes,
        bound=bound,
    )
    for volume in own_files.data_volumes:
        limits = limits.with_data(DataDirectory(volume))
    return limits


def storage_omission(kind: str) -> str:
    """Return the reason to omit a mount with this volume driver or file system type."""
    return Omission.IN_MEMORY if kind == "tmpfs" else f"on {kind}, which both machines may share"


def paths_inside(paths: Iterable[str], locations: Collection[str]) -> set[str]:
    """Return the paths that lie below one of the locations, and contain none of them."""
    below = (path for path in paths if any(is_below(path, each) for each in locations))
    return {path for path in below if not any(is_in(each, path) for each in locations)}


def _path_variants(locations: Iterable[str | Path]) -> set[str]:
    """Return each location with its links resolved, and also a link's own path, which must not be replaced either."""
    found = set()
    for path in map(Path, locations):
        if path.is_absolute():
            found |= {os.path.realpath(path), str(Path(os.path.realpath(path.parent), path.name))}
        else:
            found.add(str(path))
    return found


def _docker_root_and_volumes() -> tuple[str, list[dict[str, Any]]]:
    client = Docker().client
    with translate_errors("list the volumes"):
        return client.info()["DockerRootDir"], client.volumes()["Volumes"] or []


def _shared_file_systems() -> Iterator[tuple[str, str]]:
    with suppress(OSError):
        for line in Path("/proc/self/mounts").read_text(encoding="utf-8", errors="replace").splitlines():
            _, path, kind, *_ = line.split(" ")
            if _SHARED.fullmatch(kind):
                yield path.replace(r"\040", " "), storage_omission(kind)
