"""Finds the part of a volume or folder that belongs to PostgreSQL. The application may have files beside it. Pure."""

import glob
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any, Self

from haop.application.adoption_record import AdoptionRecord
from haop.model.versions import VERSIONS

WHOLE = "."
# What an adopted node, its restores and its upgrades keep at the top of the volume.
_OF_NODE = (
    *("haop", "INCOMPLETE.txt", "PG_VERSION", "pgdata", "restore.lock", "upgrade", "upgrade.lock"),
    *(str(major) for major, each in VERSIONS.items() if each.volume_above_data),
)
_PREFIXES_OF_NODE = ("haop.", *(f"postgres-{major}" for major in VERSIONS))


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """The place of the database service's `PGDATA`."""

    volume: str  # or a folder
    path: str = WHOLE  # within the volume
    has_node: bool = False  # an adoption has given the volume to a node

    @classmethod
    def of_adoption(cls, record: AdoptionRecord) -> Self:
        return cls(record.taken.volume, record.taken.before, has_node=not record.dump)

    @classmethod
    def of_container(cls, inspected: Mapping[str, Any]) -> Self | None:
        """Return the data directory of an inspected container; None if no writable volume or folder has it."""
        variables = dict(each.partition("=")[::2] for each in inspected["Config"]["Env"] or ())
        data = PurePosixPath(variables.get("PGDATA", ""))
        around = [each for each in inspected["Mounts"] if data.is_relative_to(each["Destination"])]
        mount = max(around, key=lambda each: len(each["Destination"]), default=None)
        if not (mount and mount["RW"] and mount["Type"] in {"volume", "bind"}):
            return None
        options = {m["Target"]: m.get("VolumeOptions") or {} for m in inspected["HostConfig"].get("Mounts") or ()}
        subpath = options.get(mount["Destination"], {}).get("Subpath", "")
        return cls(mount.get("Name") or mount["Source"], str(subpath / data.relative_to(mount["Destination"])))

    @property
    def is_whole(self) -> bool:
        """Whether all of the volume is the database's."""
        return self.path == WHOLE

    def paths(self, top: str) -> list[str]:
        """Return the database's paths, if its volume is at `top`."""
        return [top] if self.is_whole else [f"{top}/{each}" for each in (self.path, *_OF_NODE * self.has_node)]

    def prefixes(self, top: str) -> list[str]:
        """Return the beginnings of its further paths, whose names vary."""
        return [f"{top}/{each}" for each in _PREFIXES_OF_NODE if self.has_node and not self.is_whole]


def patterns_in(location: str, prefixes: Iterable[str]) -> list[str]:
    """Return the patterns, relative to a mount, of its paths with these beginnings.

    >>> patterns_in("/srv", ["/srv/a[1]/haop.", "/other/haop."])
    ['a[[]1]/haop.*']
    """
    inner = (each.removeprefix(f"{location}/") for each in prefixes if each.startswith(f"{location}/"))
    return [f"{glob.escape(each)}*" for each in inner]
