"""The messages and settings that the processes of the file sync exchange.

For a sync the follower asks the source's link for `files`. The guard there starts the daemon, answers with
`SourceDaemon`, and removes the daemon when that connection ends or falls silent. Each connection that asks for `rsync`
reaches it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from haop.steps.file_sync import sync_status

LAST_SYNC_PREFIX = "last-"  # begins the token in `SYNC_REQUEST` if a promotion follows the sync
DAEMON_PORT = 8873  # on the loopback interface of the source's link
HEARTBEAT_SECONDS, SILENT_SECONDS = 5.0, 30.0
STORE = "/store"  # the follower's volume for kept files
TASK = "task.json"  # in it
PARTIAL = ".haop-partial"  # in a mount on the follower, while files arrive


@dataclass(frozen=True, slots=True, kw_only=True)
class RsyncModule:
    """A mount as a module of the source's rsync daemon."""

    index: int
    hidden: tuple[str, ...]  # the follower must not take these for deleted


@dataclass(frozen=True, slots=True, kw_only=True)
class InheritedFiles:
    """What the source had of the other machine's files when it was promoted."""

    term: int
    until: float  # by the other machine's clock
    edited: tuple[str, ...]  # of these it had its own version
    hidden: Mapping[str, tuple[str, ...]]  # as in `FileSyncStatus`
    edited_count: int

    @property
    def has_all_edits(self) -> bool:
        """Whether `edited` is known to name every file that was edited on the former follower."""
        return len(self.edited) == self.edited_count

    @classmethod
    def of(cls, records: Path) -> Self | None:
        """Read this machine's last state as a follower; None if it never was one."""
        if not (state := sync_status.read(records)):
            return None
        edited, count = sync_status.all_edits(records, state), state.edited_count
        return cls(term=state.term, until=state.source_time, edited=edited, edited_count=count, hidden=state.hidden)


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceDaemon:
    """The source's answer to a request for files, which describes its running rsync daemon."""

    at: float
    user: int  # its operator
    group: int
    modules: Mapping[str, RsyncModule | None]  # by the names of the mounts; None: the source excludes it
    inherited: InheritedFiles | None = None
    acknowledged: tuple[float, ...] = ()  # the times of held deletions that may be carried out


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerMount:
    """A synced mount as a container of the file sync sees it."""

    name: str
    location: str
    path: str
    mount: str  # the location that Docker mounts for it: its own, or that of a mount around it
    mount_point: str
    maps_operator: bool
    skipped: tuple[str, ...]  # relative paths: private ones, and other mounts
    excluded: tuple[str, ...]  # patterns: the user's, and those of a node's files

    @property
    def hidden(self) -> tuple[str, ...]:
        """The paths that are not synced, as patterns of rsync relative to the mount."""
        return (PARTIAL, *map(_literal, self.skipped), *self.excluded)


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncTask:
    """The settings of the follower's container."""

    host: str
    port: int
    term: int
    user: int
    group: int
    places: tuple[ContainerMount, ...]  # the mounts; the names of these fields are stored in `TASK`
    served_term: int | None  # the last one in which this machine was the source
    served_since: float  # it tells that term from one of an earlier pairing
    lines_file: str  # the path of the override's file on this machine
    lines: str  # the text of the override


def _literal(path: str) -> str:
    r"""Return the rsync pattern that matches exactly this path.

    In a pattern of rsync a backslash escapes only if there is a wildcard.

    >>> print(_literal(r"a\b"), _literal(r"a\b[1]"))
    a\b a\\b\[1]
    """
    if not set(path) & set("*?["):
        return path
    return "".join(f"\\{each}" if each in "*?[\\" else each for each in path)
