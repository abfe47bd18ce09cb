"""What an operator is doing to a cluster that has a second machine, so that neither machine takes it for a failure.

The guard keeps renewing a note in the link's folder, and the link reports it. A note that is not renewed expires.
"""

import time
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from haop.core.project import Project, locks
from haop.core.state.records.pairing import PLANNED_WORK
from haop.system.clock import SYSTEM_CLOCK

# Any other note is the name of a command that stops or starts the primary.
PROMOTE, STACK_STOPPED, NODES_STOPPED = "promote", "stack stopped", "nodes stopped"
_VALID_SECONDS = 45.0  # for a restart of the guard, or for the start of the primary after that of its container


def write(records: Path, work: str | None) -> None:
    """Write or renew the note that names the haop command or deliberate stop in progress; None removes the note.

    The service `link` reports it to the paired machine, which then does not take the outage for a failure. An error in
    writing is ignored.
    """
    with suppress(OSError):  # then the work raises alerts
        PLANNED_WORK.write(records, work or None)


def read(records: Path) -> str | None:
    """Return the name of the haop command or deliberate stop in progress on this machine, from the guard's note.

    Returns None if there is no readable note, or if the guard has not renewed it in time.
    """
    with suppress(OSError, ValueError):
        if abs(time.time() - PLANNED_WORK.path(records).stat().st_mtime) < _VALID_SECONDS:
            return PLANNED_WORK.read(records)
    return None


def running_command(project: Project) -> str | None:
    """Return the name of the haop command that holds the project's lock now, or None."""
    record = locks.command_record(project)
    return record.get("command") if record else None


def promotion_within(project: Project, span: timedelta) -> datetime | None:
    """Return when `haop promote` last succeeded here, according to the audit trail; None unless within `span`.

    It is also None without a link to a second machine. Before the promotion, backups and drills were the other
    machine's work.
    """
    if project.spec.has_link:
        now = SYSTEM_CLOCK.now()
        for event in project.newest_events():
            if now - event.at > span:
                break
            if (event.action, event.outcome) == (PROMOTE, "done"):
                return event.at
    return None
