"""The replication state of one PostgreSQL server."""

from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from haop.model.lsn import Lsn
from haop.model.service import Endpoint

_AWAITS_WAL = {"RecoveryRetrieveRetryInterval", "RecoveryWalStream"}


class Role(StrEnum):
    PRIMARY = "primary"
    STANDBY = "standby"


@dataclass(frozen=True, slots=True, kw_only=True)
class Sender:
    """A row of `pg_stat_replication` on the node that sends."""

    application_name: str
    state: str
    sync_state: str
    flush_lsn: Lsn | None = None  # how far that standby has flushed, as it reported
    pid: int | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """A row of `pg_replication_slots`."""

    name: str
    physical: bool = True
    active: bool
    wal_status: str | None
    retained_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Fork:
    """The switchpoint at which a timeline ended: a line of a timeline history file."""

    timeline: int
    at: Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class Archiving:
    """The state of WAL archiving on a primary."""

    failing: bool  # its last attempt failed
    waiting: int  # files that are not archived yet
    waiting_seconds: float  # how long the oldest of them has waited


@dataclass(frozen=True, slots=True, kw_only=True)
class AbsolutePath:
    """A tablespace, or a setting, with an absolute path."""

    kind: str  # tablespace, setting
    name: str
    path: str  # "": its folder is gone


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """The state that a PostgreSQL server reported at one moment."""

    role: Role
    timeline: int
    lsn: Lsn  # a primary: written; a standby: replayed
    received_lsn: Lsn | None  # of a standby: the furthest it could be promoted to
    lag_seconds: float | None  # of a standby; 0 where everything received is replayed
    receiver: str | None  # state of the WAL receiver, where one runs
    primary_since: datetime | None
    synchronous_standby_names: str
    version_num: int
    system_identifier: str
    checksums: bool
    tls: bool
    started_at: datetime
    senders: tuple[Sender, ...] = ()
    slots: tuple[Slot, ...] = ()
    replay_wait_event: str | None = None  # of a standby: the wait event of its replay
    delay: str | None = None  # of a standby that replays late on purpose: its recovery_min_apply_delay
    forks: tuple[Fork, ...] = ()
    inserted: Lsn | None = None  # of a primary: the end of its WAL, which may not be written to disk yet
    oldest_wal: Lsn | None = None  # of a primary: the start of its oldest WAL segment
    archiving: Archiving | None = None  # of a primary with an archive
    upstream: Endpoint | None = None  # of a standby: the host and port in its primary_conninfo
    data_directory: str = ""
    absolute_paths: tuple[AbsolutePath, ...] = ()
    limits: tuple[tuple[str, int], ...] = ()  # the settings that must not be lower on a standby than on its primary

    @property
    def wal_end(self) -> Lsn:
        """The end of the WAL that this server has, replayed or only received."""
        return max(self.lsn, self.received_lsn or self.lsn)

    @property
    def knows_wal_end(self) -> bool:
        """Whether `wal_end` is final. After a start a standby answers while it still replays the WAL on its disk."""
        return self.received_lsn is not None or self.replay_wait_event in _AWAITS_WAL

    @property
    def sync_standbys(self) -> frozenset[str]:
        """The application names of the synchronous standbys that are streaming."""
        synchronous = (sender for sender in self.senders if sender.sync_state in {"sync", "quorum"})
        return frozenset(sender.application_name for sender in synchronous if sender.state == "streaming")

    @property
    def replay_paused(self) -> bool:
        """Whether replay is paused on a standby that has WAL to replay."""
        return self.replay_wait_event == "RecoveryPause"

    @property
    def replay_hold(self) -> str | None:
        """Why a standby holds replay back on purpose, for a message; None if it does not."""
        if self.replay_paused:
            return "replay is paused"
        return f"replay is delayed by {self.delay} (recovery_min_apply_delay)" if self.delay else None


def format_version(number: int) -> str:
    """Format PostgreSQL's version number as MAJOR.MINOR.

    >>> format_version(150018)
    '15.18'
    """
    return f"{number // 10000}.{number % 10000}"
