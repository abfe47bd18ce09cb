"""Decides whether a server continues the WAL of a repository. Pure.

The system identifier is not enough, nor is the position: an old copy of the volume has the same identifier, and soon
writes past the end of the archive. So the last archived bytes are compared with the server's own segment. The archive
gets only flushed WAL, which a crash does not take from the server.
"""

from dataclasses import dataclass
from typing import Self

from haop.backup.repository import COPY_PREFIX, History
from haop.clients.postgres.observe import parse_timeline_history
from haop.model.lsn import Lsn
from haop.steps.protect.records import Verdict

OLDER_REASON = "it lacks the latest archived WAL, as an old copy of the volume does"  # the audit trail stores it


@dataclass(frozen=True, slots=True)
class WalEnd:
    """The end of the WAL in a repository."""

    system: str = ""  # empty: the repository is new
    segment: str = ""  # empty: it has no WAL
    start: int = 0  # the segment's position
    offset: int = 0  # of `content` in the segment
    content: bytes = b""

    @property
    def position(self) -> int:
        return self.start + self.offset + len(self.content)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read the output of `backup.sh wal_end`."""
        match text.split():
            case [system, segment, start, offset, *digits]:
                name = f"{int(segment, 16):024X}"  # it becomes a part of a superuser's script
                return cls(system, name, int(start), int(offset), bytes.fromhex("".join(digits)).rstrip(b"\0"))
            case words:
                return cls("".join(words))


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerWal:
    """The result of `sql/wal.sql`."""

    system: str
    major: int
    timeline: int
    history: str | None = None  # the file of that timeline
    position: int
    content: str | None  # in hexadecimal, at the place of `WalEnd.content`; None: the server lacks that segment
    has_roles: bool = True
    started: str
    port: int


def judge(end: WalEnd, server: ServerWal, postgres: int, before: Verdict) -> tuple[Verdict, str]:
    """Return whose data a server has, and the reason; `before` is the last verdict that was certain."""
    if server.major != postgres:
        return Verdict.FOREIGN, f"it runs PostgreSQL {server.major}, and the backups are of {postgres}"
    if end.system and end.system != server.system:
        return Verdict.FOREIGN, "the database was initialised again, as after docker compose down --volumes"
    if end.segment and _lacks_wal(end, server, was_older=before is Verdict.OLDER):
        return Verdict.OLDER, OLDER_REASON
    return Verdict.OWN, ""


def unproven_gap(end: WalEnd, server: ServerWal) -> str:
    """Return a warning if the server has removed the WAL that would prove its data to be those of the backups.

    An old copy of the volume that has written past the archive looks the same.
    """
    if not end.segment or server.content is not None or server.timeline != int(end.segment[:8], 16):
        return ""
    return (
        "the server has removed WAL that the archive lacks, so haop cannot prove that it has the same data; to get "
        f"those from before the gap: haop copy FOLDER --to-lsn {Lsn(end.position)} --accept-loss"
    )


def _may_follow(history: str, timeline: int, position: int) -> bool:
    """Return whether a higher timeline was begun by a restore of haop, or after the archive's end at that position."""
    if "\thaop restore " in history.strip().rpartition("\n")[2] and not _is_staging_cluster(history, timeline):
        return True
    return any(fork.timeline == timeline and fork.at.position >= position for fork in parse_timeline_history(history))


def _is_staging_cluster(history: str, timeline: int) -> bool:
    """Return whether `haop copy` has begun a timeline of the history after the archive's."""
    lines = [line for line in history.splitlines() if line[:1].isdecimal()]
    # A line names the timeline that ended, and has the note of the next one.
    archived = [line for line in lines if int(line.split()[0]) <= timeline][:-1]
    before, after = ((History.parse(timeline, part) or History(1)).writer for part in (archived, lines))
    return after != before and after.startswith(COPY_PREFIX)


def _lacks_wal(end: WalEnd, server: ServerWal, *, was_older: bool) -> bool:
    if server.timeline != (timeline := int(end.segment[:8], 16)):
        return server.timeline < timeline or not _may_follow(server.history or "", timeline, end.position)
    if server.position < end.position:
        return True
    if server.content is None:  # a gap; the archive keeps all that it has, and takes a new backup
        return was_older
    # After a power cut the archive may have zeros where it had not flushed.
    return any(
        ours and ours != theirs for ours, theirs in zip(end.content, bytes.fromhex(server.content), strict=False)
    )
