"""What backups and restores store outside of the repository; `layout.py` describes the repository."""

from dataclasses import dataclass

from haop.core.state.record import Deleted, Entry, Kind, Location, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsiteDrill:
    """The result of a `haop drill restore --offsite` that has reached a verdict."""

    id: str  # of its report
    at: float  # when it began, in seconds since 1970
    store: str  # `last_drill.store_digest` of production at that time
    is_restored: bool  # False: there was no room for a copy, and the objects were only verified as a stream
    problems: tuple[str, ...] = ()  # why a lost machine would not come back whole; with none the drill has passed
    lacks: tuple[str, ...] = ()  # what else a lost machine would lack, by the owner's choice
    failures: int = 0  # in a row, with this one


LAST_OFFSITE_DRILL = Record(
    "offsite-drill.json",
    OffsiteDrill,
    about="The result of the last restore drill from the offsite store. Over hosts etcd has it.",
    deleted=Deleted.WITH_DATA,
    secret=True,  # its digest would let a reader test guesses of the store's password
)
SCHEDULED_DRILL_LOCK = Entry(
    "scheduled-drill.lock", about="The scheduled offsite drill holds it, so that the status shows it.", kind=Kind.LOCK
)
RESTORING_NODE = Record(
    "restoring",
    str,
    about="The node on whose disk an interrupted restore may have left a second data directory.",
    deleted=Deleted.WITH_ALL_DATA,
)
FETCHED_BACKUPS = Entry(
    "fetched",
    about="The backups that `haop copy` has fetched from the offsite store, until the command ends.",
    kind=Kind.TREE,
    location=Location.PROJECT,
)
TABLE_RESTORES = Entry(
    "restores",
    about="The SQL files that move restored tables back, or that undo changes of rows. Beside them are the OIDs of "
    "restored tables, and the marks of the undos that have run.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
RECOVERY_FILE = Entry(
    "*-recovery.env",
    about="The address and the secrets of the offsite store: the one file to keep elsewhere.",
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
FORMER_RECOVERY_FILES = Entry(
    "former-stores",
    about="The recovery files from before a change of the store or of its password.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
STORED_FILE = Record(
    "*.from-store",
    bytes,
    about="The `haop.toml` or `.env` of the offsite store, if a restore has started the database with another one.",
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
