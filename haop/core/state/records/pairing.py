"""The pairing with a cluster on another machine: which of the two takes the writes, and how far the other is behind.

The role is a record, and not a key of `haop.toml`: a machine loses it without a command. The functions take the folder
of the project's records, because the service `link` has nothing else.

Each machine records its `Stage` and a term, and `haop/steps/follow/link.py` reports them to the other one.
`haop promote` records the higher term before anything takes writes.

    follower -> promoting -> source -+-> yielded (for a planned hand-over) --+-> follower
                                     +-> demoted (by a higher term) ---------+
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path

from haop.core.state import mirror
from haop.core.state.record import Deleted, Entry, Kind, Record
from haop.model.application_report import FilesReport, ServicesReport
from haop.system import state_file

SILENT_SECONDS = 20.0
# How long a source waits for its follower before it starts; templates/node/follower.sh has twice that.
BOOT_SECONDS = 15
PROMOTED_ALONE = "this machine was promoted without it"  # why commits may be lost, until the other one has counted them


class Stage(StrEnum):
    """The role of a cluster in a pairing."""

    SOURCE = "source"  # it takes the writes
    FOLLOWER = "follower"
    PROMOTING = "promoting"  # a follower whose `haop promote` is recorded, but not complete
    YIELDED = "yielded"  # a source that has stopped for a planned hand-over
    DEMOTED = "superseded"  # a source that has learnt of a promotion on the other machine

    @property
    def claims_writes(self) -> bool:
        """Whether a machine in this role takes the application's writes, or is being promoted to take them."""
        return self in {Stage.SOURCE, Stage.PROMOTING}

    @property
    def has_one_node(self) -> bool:
        """Whether a machine in this role runs only one node: it is a follower, or its promotion is not complete."""
        return self in {Stage.FOLLOWER, Stage.PROMOTING}


@dataclass(frozen=True, slots=True, kw_only=True)
class Divergence:
    """The WAL that only a demoted cluster has."""

    commits: int
    node: str = ""
    timeline: int = 0
    begin: int = 0
    end: int = 0
    kept: str = ""  # its folder, in the project
    is_partial: bool = False  # the node has removed the beginning of that WAL, so there may be more commits

    @property
    def is_loss(self) -> bool:
        """Whether the WAL that only the demoted cluster has contains commits, or may have in a part that is gone."""
        return bool(self.commits) or self.is_partial

    @property
    def summary(self) -> str:
        """The number of commits that only the demoted cluster has, as a phrase such as "3 commits"."""
        if self.is_partial:
            return f"an unknown number of commits{f' (at least {self.commits})' if self.commits else ''}"
        return {0: "no commit", 1: "1 commit"}.get(self.commits, f"{self.commits} commits")


@dataclass(frozen=True, slots=True, kw_only=True)
class Pairing:
    """The durable record of this machine's role and term, and of its peer."""

    stage: Stage
    peer: str  # the name of the other machine
    peer_certificate: str = ""  # the only one that is admitted; empty: none
    term: int = 0  # raised by each `haop promote`; the cluster with the lower one is fenced
    url: str | None = None  # that `haop follow` was given
    is_ended: bool = False
    is_lossless: bool = False  # the promotion of this term had the other cluster's last record
    former_primary: str | None = None  # of a cluster that has yielded
    divergence: Divergence | None = None
    awaits_divergence: bool = False  # this cluster was promoted without the other one, which has not reported since
    proved_at: float | None = None  # when `haop drill follower` has last passed here


@dataclass(frozen=True, slots=True, kw_only=True)
class Position:
    """The WAL position of a source's primary, or of a follower's node."""

    system: str
    version: int
    timeline: int
    lsn: int  # written, or replayed
    history: str = ""  # the file of that timeline
    oldest_wal: int = 0  # of a primary
    is_streaming: bool = False  # of a follower


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The state that one machine of a pairing reports to its peer."""

    stage: Stage
    term: int
    is_ended: bool = False
    is_lossless: bool = False
    position: Position | None = None  # None: that server does not answer
    cloned: tuple[int, int] | None = None  # bytes that a source has sent of a base backup, and their estimated total
    configuration: str = ""  # a digest of its haop.toml and .env
    known_configuration: str = ""  # that of the other machine's, as it has received them
    work: str | None = None  # see haop/core/project/planned_work.py
    divergence: Divergence | None = None
    proved_at: float | None = None
    files: FilesReport | None = None  # of a follower that copies the application's files
    services: ServicesReport | None = None  # of an adopted application


@dataclass(frozen=True, slots=True, kw_only=True)
class Contact:
    """The last reports of both machines and the follower's lag, as the service `link` knows them.

    Times are seconds since 1970, by this machine's clock.
    """

    at: float
    peer: str
    own: Report
    theirs: Report | None = None
    seen_at: float  # the last contact; without one, when the wait for it began
    problem: str | None = None  # why the last attempt failed
    is_decided: bool = False  # the wait at boot is over
    broken_at: float | None = None  # since when the follower has not streamed
    lag_bytes: int | None = None
    lag_seconds: float | None = None
    last_commit: float | None = None  # that this follower has replayed, by the source's clock

    @property
    def is_silent(self) -> bool:
        """Whether the other machine had been out of contact for over `SILENT_SECONDS` when this record was written."""
        return self.at - self.seen_at > SILENT_SECONDS

    def files(self, now: float) -> FilesReport | None:
        """Return the follower's last report of the file sync, or None.

        The report's `at` is what the follower's clock shows when this machine's shows `now`.
        """
        if self.own.files:
            return replace(self.own.files, at=now)
        theirs = self.theirs and self.theirs.files
        if theirs and self.own.stage is Stage.SOURCE and theirs.state.term == self.own.term:
            return replace(theirs, at=theirs.at + now - self.seen_at)
        return None

    def files_age_seconds(self, now: float) -> float | None:
        """Return the age of the follower's last complete file sync; None if no sync was complete."""
        report = self.files(now)
        return report.state.age_seconds(report.at) if report else None


LINK_FOLDER = Entry(
    "link",
    about="The only records that the service `link` can reach.",
    kind=Kind.FOLDER,
    deleted=Deleted.WITH_PAIRING,
    secret=True,
)
PAIRING = Record(
    "link/relation.json",
    Pairing,
    about="This machine's role and term, and the other machine's certificate.",
    deleted=Deleted.WITH_PAIRING,
    repair="make sure that only one machine takes writes; delete the file; on the follower: haop follow ssh://...",
    reserved=True,
    indented=True,
)
CONTACT = Record(
    "link/contact.json",
    Contact,
    about="The last reports of both machines, and the follower's lag.",
    deleted=Deleted.WITH_PAIRING,
    durable=False,
)
PEER_FILES = Record(
    "link/theirs.json",
    dict[str, str],
    about="The other machine's newest `haop.toml` and `.env`.",
    deleted=Deleted.WITH_PAIRING,
    secret=True,
)
BASE_FILES = Record(
    "link/base.json",
    dict[str, str],
    about="The other machine's `haop.toml` and `.env` as this machine has last taken them over.",
    deleted=Deleted.WITH_PAIRING,
    secret=True,
)
PLANNED_WORK = Record(
    "link/planned-work",
    str,
    about="What an operator is doing, so that neither machine takes it for a failure.",
    deleted=Deleted.WITH_PAIRING,
    durable=False,
)
LINK_CERTIFICATE = Entry(
    "link/own.crt",
    about="The certificate with which this machine's link identifies itself.",
    deleted=Deleted.WITH_PAIRING,
)
LINK_KEY = Entry(
    "link/own.key", about="The private key of the link's certificate.", deleted=Deleted.WITH_PAIRING, secret=True
)


def read(records: Path) -> Pairing | None:
    """Return the stored record of this cluster's pairing with a cluster on a second machine; None if it has none.

    Raises:
        Damaged: the record cannot be read.
    """
    return PAIRING.read(records)


def is_lost(records: Path) -> bool:
    """Return whether the record of the pairing is missing although the pairing has not ended.

    The end of a pairing removes the link's folder, too.
    """
    return LINK_FOLDER.path(records).is_dir() and not PAIRING.exists(records)


def stage_of(records: Path) -> Stage | None:
    """Return this machine's recorded role towards the paired machine, such as source or follower.

    Returns None without a readable record; a finding reports a damaged one.
    """
    found = PAIRING.read_if_intact(records)
    return found.stage if found else None


def follower_of(records: Path) -> str | None:
    """Return the name of the machine that is recorded as replicating this cluster, connected or not; else None."""
    found = read(records)
    return found.peer if found and found.stage is Stage.SOURCE and not found.is_ended else None


def write(records: Path, pairing: Pairing) -> None:
    """Create or replace the record of the pairing with a second machine, durably and under a lock."""
    state_file.make_folder(LINK_FOLDER.path(records), mode=0o700)
    update(records, lambda _: pairing, absent=pairing)


def update(records: Path, change: Callable[[Pairing], Pairing], *, absent: Pairing | None = None) -> Pairing:
    """Apply `change` to the record of the pairing, durably and under a lock, and return the result.

    Commands, the guard and the link all change the record. If `absent` is given, it stands in for the stored record.

    Raises:
        FileNotFoundError: there is no pairing.
    """
    with PAIRING.locked(records):
        if not (before := absent or read(records)):
            raise FileNotFoundError(PAIRING.path(records))
        if (after := change(before)) != before or absent:
            PAIRING.write(records, after)
        return after


def copy_to_mirror(records: Path) -> None:
    """Copy the record of the pairing to the state mirror on behalf of the link.

    The link is open to the network, so it must not reach the mirror itself.
    """
    if PAIRING.exists(records):
        mirror.copy_or_warn(PAIRING.path(records))


def read_contact(records: Path) -> Contact | None:
    """Return both machines' last reports and the lag as the service `link` has stored them; None if unreadable.

    It is also None if the service has stored nothing yet. The other machine is not asked.
    """
    return CONTACT.read_if_intact(records)
