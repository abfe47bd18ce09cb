"""The intent record: written before an operation on a primary, and removed once redundancy is restored.

A leftover record belongs to a haop that was killed: `haop up` and `haop drill heal` complete or undo the operation.
"""

import os

from haop.core.project import Project, guard_hold, locks
from haop.core.state.record import Damaged
from haop.core.state.records.operations import INTENT, UNKNOWN, Intent
from haop.system import pids
from haop.system.clock import SYSTEM_CLOCK


def begin(project: Project, action: str, node: str) -> Intent:
    """Record that this process begins an operation on the primary `node`, and return the record.

    Call it before anything is changed, so that `haop up` can complete or undo an interrupted operation.
    """
    at, pid = SYSTEM_CLOCK.now().isoformat(timespec="milliseconds"), os.getpid()
    intent = Intent(action=action, node=node, at=at, pid=pid, process=pids.identity(pid))
    write(project, intent)
    return intent


def write(project: Project, intent: Intent) -> None:
    """Replace the record of the operation in progress on the primary, atomically."""
    INTENT.write(project, intent)


def reserve(project: Project) -> None:
    """Reserve disk space for the record of an operation on the primary, in case the disk fills up.

    Raises:
        OSError: the disk is already full.
    """
    INTENT.reserve(project)


def read(project: Project) -> Intent | None:
    """Return the recorded operation that is neither complete nor undone, or None."""
    try:
        return INTENT.read(project)
    except Damaged:  # the repair needs no detail, and the guard must go on
        return Intent(action=f"an unknown command, whose record {INTENT.name} is damaged", node=UNKNOWN, at=UNKNOWN)


def is_running(project: Project, intent: Intent) -> bool:
    """Return whether the process that began the operation still holds a lock.

    A living process is not enough: a guard outlives a failover that failed.
    """
    holders = filter(None, (locks.command_record(project), guard_hold.holder(project)))
    return any((each["pid"], each["process"]) == (intent.pid, intent.process) for each in holders)


def drill_started_at(project: Project) -> str | None:
    """Return the recorded start time of a drill that is running or was interrupted; None if there is none."""
    begun = read(project)
    return begun.at if begun and begun.is_drill else None


def clear(project: Project) -> None:
    """Remove the record of the operation on the primary. Call it once the operation is complete or undone."""
    INTENT.remove(project)
