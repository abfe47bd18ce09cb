"""What the adopted application runs on the source. The guard records it, and the link passes it to the follower."""

import fcntl
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

from haop.project.record_file import RecordFile
from haop.system import state_file

_OWN, _THEIRS = "link/services.json", "link/their_services.json"  # among the records


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    name: str
    id: str
    fingerprint: str  # the same on each machine, whereas the ID depends on the engine's store
    published: tuple[str, ...]  # its names in registries, with their digests
    platform: str | None = None  # a digest may stand for the images of several


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningService:
    name: str
    image: Image  # its name may contain the variable for the Compose project
    has_run: bool = True  # False: the service was not seen to run, and would start with this image
    # The writable mounts that the follower does not copy, from target to source; "" is an anonymous volume.
    uncopied: Mapping[str, str] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicesReport:
    term: int  # of the relation
    at: float = 0  # the last change, by the reporting machine's clock
    services: tuple[RunningService, ...] | None = None  # of a source; the newest container comes last
    stale: tuple[str, ...] = ()  # of a follower: the services for which it lacks the source's image

    def uncopied(self) -> list[tuple[str, str, str]]:
        """The service, target and source of each mount that is not copied."""
        return [(each.name, *mount) for each in self.services or () for mount in each.uncopied.items()]


def own(records: Path, term: int) -> ServicesReport | None:
    """This machine's report; None if its guard has written none in this term."""
    found = RecordFile(records / _OWN, ServicesReport).read_if_intact()
    return found if found and found.term == term else None


def write_own(records: Path, report: ServicesReport) -> None:
    state_file.replace(records / _OWN, json.dumps(asdict(report)))


def of_source(records: Path) -> ServicesReport | None:
    """The last report of the source; None if it has sent none."""
    return RecordFile(records / _THEIRS, ServicesReport).read_if_intact()


def receive(records: Path, report: ServicesReport) -> None:
    """Store a report of the source, unless a newer one has arrived: both the link and commands ask for it."""
    with (records / _THEIRS).with_name("lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        known = of_source(records)
        if report.services is not None and not (known and known.term == report.term and known.at >= report.at):
            state_file.replace(records / _THEIRS, json.dumps(asdict(report)))


def forget_source(records: Path) -> None:
    state_file.remove(records / _THEIRS)
