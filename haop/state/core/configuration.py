"""The records of a cluster's configuration: what is rendered, staged and applied, and from which project folder."""

from haop.state.record import Deleted, Entry, Kind, Location, Record

RENDERED_DIGESTS = Record(
    "rendered.json",
    dict[str, str],
    about="The digests of the files in `stack/`, by which haop recognises your edits.",
    location=Location.PROJECT,
)
EDITED_STACK = Entry(
    "edited-*",
    about="Edited files of `stack/` that a command had to replace.",
    kind=Kind.TREE,
    location=Location.PROJECT,
    deleted=Deleted.BY_USER,
)
