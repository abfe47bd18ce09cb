"""What haop stores about a protected container."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from haop.core.state.record import Deleted, Record
from haop.model.hint import only_up

NOT_RUNNING = "it does not run"  # the reason of an `Examination`


class Verdict(StrEnum):
    """Whose data the container has."""

    UNKNOWN = "unknown"
    OWN = "own"  # they continue the archived WAL
    OLDER = "older"  # a copy that lacks archived WAL
    FOREIGN = "foreign"  # initdb has made them


@dataclass(frozen=True, slots=True, kw_only=True)
class Examination:
    """The result of comparing a running server with the backups."""

    of: str = ""  # the starts of the container and of the backup service for which it holds
    verdict: Verdict = Verdict.UNKNOWN
    why: str = ""  # for any verdict but OWN
    other_version: int | None = None  # the server's major version, if the backups have another
    gap: str = ""  # the warning that OWN is only assumed
    host: str = "127.0.0.1"  # from this machine
    port: int = 0  # libpq refuses 0 without any attempt

    @property
    def has_other_data(self) -> bool:
        return self.verdict in {Verdict.OLDER, Verdict.FOREIGN}


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The Compose service from which the container was last created."""

    project: dict[str, Any]  # the fields of `ComposeProject`
    service: str
    volume: str | None  # with the data directory


@dataclass(frozen=True, slots=True, kw_only=True)
class Sighting:
    """A container that has run on certain files."""

    files: str  # see `client.identify_files`
    volume: str | None  # or a folder; it has the data directory
    project: str | None  # of Compose


@dataclass(frozen=True, slots=True, kw_only=True)
class Sightings:
    """Where the data of the backups were last seen, and where the container's last data were."""

    own: Sighting | None = None
    last: Sighting | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Definition:
    """What a new machine needs to know about the container; the content of `PROTECTED_CONTAINER`."""

    project: dict[str, Any] | None = None  # the fields of `ComposeProject`
    volume: str  # or a folder; it has the data directory
    mount: str
    keys: dict[str, Any] = field(repr=False)  # of a Compose service
    is_from_record: bool = False  # Only a restore sets this, for a snapshot without Compose files.


@dataclass(frozen=True, slots=True, kw_only=True)
class Swap:
    """A replacement of the container's data directory that has begun."""

    volume: str  # or a folder of this machine
    path: str  # of the data directory in it
    stamp: str  # names the work folder, and the volume for the old data
    is_over: bool = False  # the container has the restored data, and only the old ones are left to move
    verifiers: dict[str, str] = field(default_factory=dict, repr=False)  # of the present passwords, by role


EXAMINATION = Record(
    "container.json",
    Examination,
    about="The address of a protected container, and whose data it has.",
    deleted=Deleted.WITH_DATA,
)
ORIGIN = Record("container-origin.json", Origin, about="The Compose service of a protected container.")
SIGHTINGS = Record(
    "container-files.json", Sightings, about="The volume and the files by which haop knows a renamed container."
)
SWAP = Record(
    "container-swap.json",
    Swap,
    about="The restore that is replacing the data of a protected container.",
    secret=True,
    repair=only_up("end the restore"),
)
