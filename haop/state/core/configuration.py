"""The records of a cluster's configuration: what is rendered, staged and applied, and from which project folder."""

from collections.abc import Mapping
from dataclasses import dataclass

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


@dataclass(frozen=True, slots=True)
class Programs:
    """The settings that chose programs at the last `haop up`, with its user and its local time."""

    by: str
    at: str
    programs: Mapping[str, str]


PROGRAMS = Record(
    "programs.json",
    Programs,
    about="The images and programs of the last `haop up`, so that the next one can name a change.",
    location=Location.PROJECT,
    durable=False,
    reserved=True,
)
DATA_VERSION = Record("data-version", int, about="The major version of the data.", deleted=Deleted.WITH_CONFIGURATION)
