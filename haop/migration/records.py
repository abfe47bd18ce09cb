"""What the migration stores."""

from haop.core.state.record import Deleted, Entry, Kind, Location, Record

CURRENT_FORMAT = 12  # tests/releases/README.md describes each format.

FORMAT = Record(
    "format",
    int,
    about="The format to which the records were migrated. Without it, the next change migrates them.",
    deleted=Deleted.WITH_CONFIGURATION,
    moved=False,
)
ORIGINALS = Entry(
    "originals",
    about="Copies of `haop.toml` and of records from before their migration to a newer format.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
