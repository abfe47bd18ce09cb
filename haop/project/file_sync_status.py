"""How far a follower's copy of the application's files has come; `haop/follow/application/` makes that copy."""

import json
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from pathlib import Path

from haop.project.record_file import RecordFile
from haop.system import state_file

_STATE = "link/copied.json"  # among the records
_EDITS, _ACKNOWLEDGED = "link/edited.json", "link/acknowledged.json"
SHOWN_EDITS = 50
_MOST_EDITS = 10_000  # a source sends them in each round; with more, the follower takes any file for edited


class Obstacle(StrEnum):
    """Why the last round was not complete."""

    SOURCE = "source"  # it does not answer, or refuses
    DISK = "disk"  # the rest would leave the follower too little room
    APPLICATION = "application"  # it still runs on a former source
    OTHER = "other"


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldDeletion:
    """The source has deleted most files of a mount, and the follower keeps them until that is acknowledged."""

    place: str
    path: str  # in the copy's container
    files: int
    at: float  # it identifies the deletion: an acknowledgement covers no later one


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSyncStatus:
    """Times are seconds since 1970, by the follower's clock. Paths begin with the name of their place."""

    term: int  # of the relation; the state of an earlier term says nothing of today's files
    since: float  # when the copy began in this term
    copied_at: float | None = None  # the follower has all that the source had then; None: no round was complete
    source_time: float = 0  # that moment by the source's clock
    # The places of that round, each with the patterns that it left out.
    hidden: Mapping[str, tuple[str, ...]] = field(default_factory=dict, hash=False)
    files: int = 0
    bytes: int = 0
    obstacle: Obstacle | None = None
    problem: str | None = None  # the obstacle, in words
    edited: tuple[str, ...] = ()  # the first of the files that were changed or added on the follower, and stay
    edited_count: int = 0
    emptied: tuple[str, ...] = ()  # places that are empty or missing on the source; their files stay on the follower
    held: tuple[HeldDeletion, ...] = ()
    cleared: tuple[str, ...] = ()  # places of which the follower has lately deleted most files
    # SQLite files that were written to during each attempt to copy them, with the time of the first attempt.
    busy: Mapping[str, float] = field(default_factory=dict, hash=False)
    set_aside: tuple[str, ...] = ()  # folders of the copy's container with versions that only the follower had
    work: str = ""  # what the present round is doing
    answered: str = ""  # the last request for a round that has ended
    advanced_at: float = 0  # when a round has last listed or received something

    def age_seconds(self, now: float) -> float | None:
        """None if no round was complete."""
        return None if self.copied_at is None else max(0.0, now - self.copied_at)


@dataclass(frozen=True, slots=True, kw_only=True)
class FilesReport:
    """What the follower's link says of the copy."""

    state: FileSyncStatus
    container: str
    at: float  # by the follower's clock, like the times of the state


@dataclass(frozen=True, slots=True)
class _Edits:
    term: int
    paths: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _Acknowledged:
    deletions: tuple[float, ...]


def container_name(cluster: str) -> str:
    """That of the copy on a follower. It has the replaced and deleted files in `/store/kept`."""
    return f"{cluster}-files"


def read(records: Path) -> FileSyncStatus | None:
    """None if none was written that can be read."""
    return RecordFile(records / _STATE, FileSyncStatus).read_if_intact()


def of_term(records: Path, term: int) -> FileSyncStatus | None:
    """None also if the state is of another term."""
    state = read(records)
    return state if state and state.term == term else None


def resumed(records: Path, term: int) -> FileSyncStatus:
    """The state of that term, or a new one."""
    return of_term(records, term) or FileSyncStatus(term=term, since=time.time())


def write(records: Path, state: FileSyncStatus) -> None:
    state_file.replace(records / _STATE, json.dumps(asdict(state)))


def record_edits(records: Path, term: int, paths: Sequence[str]) -> None:
    """Store the exact names of the edited files; `CopiedFiles.edited` is only for display."""
    edits = _Edits(term, tuple(paths[:_MOST_EDITS]))
    if edits != RecordFile(records / _EDITS, _Edits).read_if_intact():
        state_file.replace(records / _EDITS, json.dumps(asdict(edits)))


def all_edits(records: Path, state: FileSyncStatus) -> tuple[str, ...]:
    """The edited files of that state, as far as they are known: compare their number with `edited_count`."""
    edits = RecordFile(records / _EDITS, _Edits).read_if_intact()
    return edits.paths if edits and edits.term == state.term else state.edited


def acknowledge(records: Path, deletions: Iterable[HeldDeletion]) -> None:
    RecordFile(records / _ACKNOWLEDGED, _Acknowledged).write(_Acknowledged(tuple(each.at for each in deletions)))


def acknowledged(records: Path) -> tuple[float, ...]:
    """The times of the held deletions that `haop acknowledge` has last accepted on this machine."""
    found = RecordFile(records / _ACKNOWLEDGED, _Acknowledged).read_if_intact()
    return found.deletions if found else ()
