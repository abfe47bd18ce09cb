"""What the demo application stores."""

from haop.core.state.record import Deleted, Entry, Kind, Location

DEMO_FILES = Entry(
    "web",
    about="The database URL and the log of the demo application as a local process.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
