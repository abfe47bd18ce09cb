"""`adopt.json`: which service and volume of the application a cluster has taken over, and how far that has come."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from shlex import quote
from typing import Self

from haop.application.override import Override
from haop.core.project.identity import folders_of
from haop.core.state.records.configuration import ADOPTION
from haop.errors import Refused
from haop.model.config.sections import image_layout
from haop.model.hint import Hint
from haop.model.versions import POSTGRES_VERSIONS


@dataclass(frozen=True, slots=True)
class Mount:
    """A volume (its name) or a host folder (its path), and its mount point in the container."""

    source: str
    at: str
    anonymous: bool = False
    read_only: bool = False
    is_private: bool = False  # `:Z`: SELinux lets only this container use it


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptedVolume:
    """The adopted volume, and the path of the data directory in it before and after the adoption."""

    volume: str
    mount: str
    before: str  # relative to the volume's root; "." for the root itself
    after: str

    @classmethod
    def of(cls, mounts: Sequence[Mount], data: str, major: int) -> Self | None:
        """Return the volume with the data directory; None if the data are only in the container itself."""
        inside = [m for m in mounts if PurePosixPath(data).is_relative_to(m.at)]
        if not inside:
            return None
        nearest = max(inside, key=lambda m: len(m.at))
        new, before = image_layout(major, adopted=True), str(PurePosixPath(data).relative_to(nearest.at))
        return cls(
            volume=nearest.source,
            mount=nearest.at,
            before=before,
            after=before if major < POSTGRES_VERSIONS[0] else str(PurePosixPath(new.data).relative_to(new.mount)),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    """A role that gets its password from `.env`; created as a superuser if it is missing."""

    name: str
    made: bool  # the adoption creates the role
    password_key: str  # its key in .env


@dataclass(frozen=True, slots=True, kw_only=True)
class Dump:
    """An adoption by dump: the old volume is only read, and db1 gets a new one."""

    version: str  # of the old server
    restart: str  # the old container's restart policy
    outage_seconds: int  # as rehearsed
    checksum: str = ""  # of the old data when they were dumped
    since: str = ""  # ISO 8601: the cluster may have writes since then
    counters: str = ""  # identifies the statistics that have counted these writes


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptionRecord:
    """The progress of an adoption, stored as `adopt.json` in the state directory. It contains no password."""

    container: str
    id: str
    taken: AdoptedVolume  # the old container's data volume
    accounts: tuple[Account, ...]
    undo: tuple[str, ...]  # the shell commands that revert the adoption
    override: Override | None = None  # only for an in-place adoption
    dump: Dump | None = None
    postgres: int | None = None  # the cluster's first version
    image: str = ""  # of the old container, as the user wrote it
    restart_policy: str | None = None  # of the old container
    was_protected: bool = False  # the folder is that of `haop protect`, and outlasts a failure
    is_marked: bool = False  # see `haop.steps.adoption.placeholder_volume`
    prepared: bool = False  # all steps that need the old server are done
    moved: bool = False  # the data directory is the cluster's
    done: bool = False
    released: bool = False  # by --undo: the cluster has stopped, with db1 as its primary
    destination: AdoptedVolume | None = None  # by --undo, for a service that has got another version

    @classmethod
    def read(cls, folder: Path) -> Self | None:
        """Return the project's adoption record; None if its cluster was not adopted. Raises `Damaged`."""
        return ADOPTION.typed(cls).read(folders_of(folder))

    @classmethod
    def parse(cls, text: str | None) -> Self | None:
        """Return the record that another machine has sent as JSON; None without a text."""
        return ADOPTION.typed(cls).decode(text.encode()) if text else None

    def save(self, folder: Path, **steps: bool) -> Self:
        """Write a copy of the record with the given fields changed to `adopt.json`, and return that copy."""
        changed = replace(self, **steps)  # type: ignore[arg-type]  # only the fields of steps
        ADOPTION.typed(AdoptionRecord).write(folders_of(folder), changed)
        return changed

    @property
    def returned(self) -> AdoptedVolume:
        """The volume and path at which the single container has its data after --undo."""
        return self.destination or self.taken

    @property
    def returns_old_data(self) -> bool:
        """Whether --undo starts the data from before a dump, and not those of the cluster."""
        return bool(self.dump) and not self.destination

    @property
    def restart(self) -> str | None:
        """The restart policy that the old container had; None if it is unknown."""
        return self.dump.restart if self.dump else self.restart_policy

    def require_named(self, name: str) -> None:
        """Raise `Refused` unless `name` names the adopted container, its volume or its service."""
        if name not in {self.container, self.taken.volume, self.override and self.override.service}:
            adopted = self.override.service if self.override else self.container
            raise Refused(
                f"this cluster was adopted from {adopted}, not from {name}", hint="go to the folder of that one"
            )

    def command(self, folder: Path) -> str:
        """Return the command that resumes the adoption."""
        return Hint(
            f"haop adopt {self.override.service if self.override else f'{self.container} {quote(str(folder))}'}",
            "adopt",
        )


def path(folder: Path) -> Path:
    """Return the path of the project's `adopt.json`."""
    return ADOPTION.path(folders_of(folder))
