"""The intent record: written before an operation on a primary, and removed once redundancy is restored.

A leftover record belongs to a haop that was killed: `haop up` and `haop drill heal` complete or undo the operation.
"""

import os
from dataclasses import dataclass

from haop.model.hint import Hint, only_up
from haop.project import Project, guard_hold, locks
from haop.project.record_file import RecordFile
from haop.state.record import Damaged
from haop.system import pids, state_file
from haop.system.clock import SYSTEM_CLOCK

_RECORD = "open.json"
_UNKNOWN = "unknown"
ALERT = "drill alert"  # the prefix of an alert drill's action


@dataclass(frozen=True, slots=True, kw_only=True)
class Intent:
    """An operation in progress."""

    action: str  # "drill failover kill", "switchover"
    node: str  # the affected primary
    at: str  # ISO 8601, UTC
    fault: str | None = None  # the fault that a drill injects; None before the injection
    pid: int | None = None  # of the process that began it
    process: str | None = None  # its `pids.identity`

    @property
    def summary(self) -> str:
        """The operation, its node and its start time, for a message."""
        if self.node == _UNKNOWN:
            return self.action
        target = "" if self.action.startswith(ALERT) else f" of {self.node}"  # an alert drill may affect another node
        when = self.at.replace("T", " ").partition(".")[0]
        return f"{self.action}{target}, started at {when}" + (" UTC" if when != self.at else "")

    @property
    def remedy(self) -> str:
        """The command that completes or undoes the operation."""
        return Hint("haop drill heal", "drill") if self.is_drill else only_up()

    @property
    def is_drill(self) -> bool:
        return self.action.startswith("drill")


def begin(project: Project, action: str, node: str) -> Intent:
    """Record the operation and its primary, before anything is changed."""
    at, pid = SYSTEM_CLOCK.now().isoformat(timespec="milliseconds"), os.getpid()
    intent = Intent(action=action, node=node, at=at, pid=pid, process=pids.identity(pid))
    write(project, intent)
    return intent


def write(project: Project, intent: Intent) -> None:
    """Write the record atomically."""
    _file(project).write(intent)


def reserve(project: Project) -> None:
    """Reserve disk space for a record, in case the disk fills up.

    Raises:
        OSError: the disk is already full.
    """
    state_file.reserve(project.records / _RECORD)


def read(project: Project) -> Intent | None:
    """The operation that is neither complete nor undone; None if there is none."""
    try:
        return _file(project).read()
    except Damaged:  # the repair needs no detail, and the guard must go on
        return Intent(action=f"an unknown command, whose record {_RECORD} is damaged", node=_UNKNOWN, at=_UNKNOWN)


def is_running(project: Project, intent: Intent) -> bool:
    """Whether the process that began the operation still holds a lock: a guard outlives a failover that failed."""
    holders = filter(None, (locks.command(project), guard_hold.holder(project)))
    return any((each["pid"], each["process"]) == (intent.pid, intent.process) for each in holders)


def drill(project: Project) -> str | None:
    """The start time of the drill in progress; None if there is none."""
    begun = read(project)
    return begun.at if begun and begun.is_drill else None


def clear(project: Project) -> None:
    """Remove the record: the operation is complete or undone."""
    _file(project).write(None)


def _file(project: Project) -> RecordFile[Intent]:
    return RecordFile(project.records / _RECORD, Intent)
