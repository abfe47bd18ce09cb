"""What the offsite drill stores. `*` is the ID of a drill. The names of the report's fields are public."""

from dataclasses import dataclass

from haop.core.state.record import Deleted, Entry, Kind, Record

SCHEMA = "haop.drill.offsite/1"


@dataclass(slots=True, kw_only=True)
class OffsiteReport:
    """The report of a drill, which each step fills in. None: the drill did not get that far. Times are ISO 8601."""

    schema: str = SCHEMA
    id: str
    at: str
    cluster: str
    store: str  # its URL
    operator: str
    approved_by: str = ""
    ticket: str = ""
    reason: str = ""
    verdict: str = "inconclusive"  # or "passed", or "missed"
    method: str = "restore"  # or "stream": there was no room for a copy
    caveat: str | None = None  # why the verdict proves less, or why there is none
    problems: tuple[str, ...] = ()  # why a lost machine would not come back whole
    lacks: tuple[str, ...] = ()  # what else a lost machine would lack
    lineage: str | None = None
    backup: str | None = None
    commit_delay_seconds: float | None = None  # until the drill's own commit was in the store: the measured loss
    last_commit_age_seconds: float | None = None  # of the restored copy, when the store was read
    last_upload_age_seconds: float | None = None  # of the store's newest object, when the drill began
    snapshot_age_seconds: float | None = None  # of the application's files
    waited_seconds: float = 0  # for the commit
    restore_seconds: float | None = None  # to fetch and recover the database, and to read the files
    check_seconds: float | None = None
    total_seconds: float = 0
    read_bytes: int = 0
    databases: int | None = None
    tables: int | None = None
    files: int | None = None
    sampled_files: int | None = None


@dataclass(frozen=True, slots=True)
class Downloads:
    """A number of downloads, and when the last one began."""

    count: int = 0
    at: float = 0


FRUITLESS_DOWNLOADS = Record(
    "offsite-drill-downloads.json",
    Downloads,
    about="How often the scheduled offsite drill has begun to download since the last verdict.",
    deleted=Deleted.WITH_DATA,
)
OFFSITE_REPORTS = Entry(
    "drills/offsite", about="The results of offsite drills.", kind=Kind.FOLDER, deleted=Deleted.BY_USER
)
OFFSITE_REPORT = Record(
    "drills/offsite/*.json",
    OffsiteReport,
    about="The report of an offsite drill.",
    deleted=Deleted.BY_USER,
    indented=True,
)
OFFSITE_PAGE = Record(
    "drills/offsite/*.html", str, about="The report of an offsite drill as a web page.", deleted=Deleted.BY_USER
)
DRILL_ACCESS = Record(
    "secrets/offsite_drill.json",
    dict[str, str],
    about="What the recovery file had at the last `haop up`, for the scheduled offsite drill.",
    deleted=Deleted.WITH_CONFIGURATION,
    secret=True,
)
OPERATOR_LOCK = Entry(
    "offsite-drill.lock",
    about="Held by an operator's offsite drill, to which the scheduled one yields.",
    kind=Kind.LOCK,
)
