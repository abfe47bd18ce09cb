"""The records about the state directory itself."""

from haop.core.state.record import Deleted, Entry, Kind, Location, Record

CLUSTER_NAME = Record(
    "name",
    str,
    about="The name of the cluster to which the state directory belongs.",
    deleted=Deleted.WITH_CONFIGURATION,
    moved=False,
)
GATHERING = Record(
    "gathering",
    bytes,
    about="A marker that the records are moving from `.haop/` into the state directory.",
    deleted=Deleted.WITH_CONFIGURATION,
    moved=False,
)
GATHERED = Record(
    "gathered",
    bytes,
    about="A marker that all records have moved into the state directory.",
    deleted=Deleted.WITH_CONFIGURATION,
    moved=False,
)
REFILLED = Entry(
    ".refilled",
    about="A marker that services must restart, because the state directory was filled again from its mirror.",
    kind=Kind.FOLDER,
    mirrored=False,
    moved=False,
)
STALE_RECORDS = Entry(
    "stale-*",
    about="Outdated records that came with a backup or a copy of the project folder.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
    secret=True,
)
