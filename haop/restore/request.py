"""What an operator asks a restore for. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from haop.backup.choice import Target
from haop.backup.commit import CommitRange


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """The state that becomes a cluster's data, and the backups that have it."""

    target: Target = field(default_factory=Target)
    accept_loss: bool = False
    lineage: str | None = None  # None: production's; haop asks if that is not certain
    store_time: datetime | None = None  # read the offsite store as it was at this time


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    dry_run: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class UndoRequest(_Request):
    """Take back the changes of rows that some commits have made."""

    commits: CommitRange
    tables: Sequence[tuple[str, str]] = ()  # schema and name; none: all that the commits changed
    database: str | None = None  # None: that of the commits
    with_other_commits: bool = False
    only_deletes: bool = False
    applies: bool = True  # else the restore ends with the SQL file
    skips_conflicts: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Consent:
    """What may return beside the matching rows and the run of deletes that has removed them."""

    other_deletes: bool = False
    parents: bool = False
    nearby_deletes: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RowsRequest(_Request):
    """Bring back the rows that match a condition. The names are as the operator has written them."""

    table: str
    condition: str | None  # None: all rows, which needs `columns`
    columns: Sequence[str] = ()  # none: whole rows
    database: str | None = None  # None: the application's
    target: Target | None = None  # None: haop finds the moment
    consent: Consent = Consent()
    applies: bool = True  # else the restore ends with the SQL file
    skips_conflicts: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class TableRequest(_Request):
    """Bring tables or schemas back. Their names are as the operator has written them."""

    tables: Sequence[str] = ()
    schemas: Sequence[str] = ()
    database: str | None = None  # None: the application's
    role: str | None = None  # None: the database's owner
    target: Target | None  # None: the operator chooses among the tables' last changes
    accept_loss: bool = False
    applies: bool = True  # else the restore ends with the SQL file


@dataclass(frozen=True, slots=True, kw_only=True)
class FileRequest(_Request):
    """Bring a file or folder of the application back."""

    path: str  # as the operator has written it
    target: Target
    replaces: bool = False  # else it appears beside the present one


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRequest(_Request):
    """Replace the data of a cluster with an earlier state."""

    source: Source
    has_target: bool = True  # else `source` has the latest state, which may replace no data
    keeps_sequences: bool | None = None  # None: keep them if they can be read


@dataclass(frozen=True, slots=True, kw_only=True)
class DeploymentRequest(_Request):
    """Take the application back to just before a deployment."""

    target: Target | None  # None: haop finds the moment before the last deployment
    keeps_data: bool = False
    accept_loss: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NodesRequest(_Request):
    """Restore a cluster whose nodes have lost their data."""

    source: Source
    skips_ids: bool
    lacks_no_row: bool = False  # The backup is the last one of a planned move.
    is_for_store: bool = False  # The source's lineage and time then mean nothing if a repository has the backups.


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyRequest(_Request):
    """Restore a cluster into a new project. By default that has the source's version, and its binaries or image."""

    source: Source
    folder: Path
    offsite: bool = False  # read the store, even if the repository is on this machine
    name: str | None = None
    first_port: int | None = None
    postgres: int | None = None
    bindir: str | None = None
    image: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineRequest(_Request):
    """Restore the project, the database and the application of a lost machine. With None, haop chooses or asks."""

    store: str  # its URL, or the path of its recovery file
    source: Source
    only: Sequence[str] = ()  # the stacks of a whole machine; none: all
    is_production: bool = False
    with_files: bool = True
    skips_ids: bool | None = None
    backup: str | None = None  # the folder for backups
    postgres: int | None = None
    image: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProductionRequest(_Request):
    """End the rehearsal of a restored machine: it replaces production."""


# What `haop undo` and `haop restore` ask for.
type Request = (
    UndoRequest
    | RowsRequest
    | TableRequest
    | FileRequest
    | ClusterRequest
    | DeploymentRequest
    | MachineRequest
    | ProductionRequest
)
