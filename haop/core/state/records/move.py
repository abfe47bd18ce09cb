"""The records of `haop move`. The core starts no cluster that has moved, and lets an arriving one replicate."""

from dataclasses import dataclass

from haop.core.state.record import Deleted, Location, Record

_REPAIR = "find the other cluster in haop events; delete the file only if that one is stopped for good"


@dataclass(frozen=True, slots=True)
class Departure:
    """The state of the source cluster when its writes stopped."""

    to: str  # the project folder of the destination
    primary: str  # the last primary
    last: str  # the LSN of its last WAL record


@dataclass(frozen=True, slots=True)
class Arrival:
    """The source cluster that this cluster is about to replace."""

    origin: str  # the source's project folder
    host: str  # the source's primary, as this cluster's nodes reach it
    port: int


DEPARTURE = Record(
    "moved.json",
    Departure,
    about="The cluster has moved to another one, and must not start.",
    location=Location.BOTH,
    deleted=Deleted.WITH_DATA,
    repair=_REPAIR,
    reserved=True,
    indented=True,
)
ARRIVAL = Record(
    "arriving.json",
    Arrival,
    about="The cluster is a standby of the one that it is about to replace.",
    location=Location.BOTH,
    deleted=Deleted.WITH_DATA,
    repair=_REPAIR,
    reserved=True,
    indented=True,
)
