"""The application's mounts that haop copies: to a second machine, or into a backup."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from haop.model.application_report import AddedMount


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
    # The guard adds mounts within these `MountLimits`, which only a command can detect. "~" is the operator's `home`.
    limits: Mapping[str, Any] = field(default_factory=dict)
    home: str = ""
    added: Mapping[str, AddedMount] = field(default_factory=dict)  # on a source, by Docker's volume or path

    def has(self, name: str, location: str) -> bool:
        """Return whether a mount was chosen before, under this name or as a part of another mount."""
        return any(each.name == name for each in self.places) or self.includes(location)

    def includes(self, location: str) -> bool:
        """Return whether a volume or a folder is copied, as a mount or as a part of one."""
        if any(map(Path(location).is_relative_to, self.private)):
            return False
        return any(Path(location).is_relative_to(each.location) for each in self.places)
