"""Adoptions that are not finished. While the cluster does not own the data, other commands could start a stale node."""

import os
from collections.abc import Iterator
from pathlib import Path

from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished, interrupted_finding
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint

_ALLOWED_COMMANDS = frozenset({"adopt", "adopt --undo", "doctor", "report"})


def unfinished(project: Project) -> Iterator[Unfinished]:
    """Yield the project's interrupted adoption or undo, with the commands that are still allowed."""
    if not project.spec.application.volumes:
        return
    from haop.application.adoption_record import AdoptionRecord  # noqa: PLC0415 - every command imports this module

    record = AdoptionRecord.read(project.root)
    if record and not record.released and (finding := outdated_folder(project)):
        yield Unfinished(finding, {"report"}, allows_reading=False)
        return
    if record and record.released:
        message, hint = "haop adopt --undo was interrupted", Hint("complete it: haop adopt --undo", "adopt")
    elif record and (record.override or record.dump or record.was_protected) and not record.moved:
        message = "the adoption was interrupted before the cluster got the data"
        hint = Hint(f"complete it: {record.command(project.root)}; or abandon it: haop adopt --undo", "adopt")
        if record.was_protected:
            message += "; there are no backups and alerts, and the slot haop_archive may keep WAL without a limit"
    elif record and record.moved and not record.done and not locks.command_record(project):
        finding = Finding(
            code="adoption-incomplete",
            severity=Severity.INFO,  # `haop up` may have made the cluster whole since
            message="haop adopt was interrupted after the cluster got the data",
            hint=f"complete it: {record.command(project.root)}",
        )
        yield Unfinished(finding, includes_up=True)
        return
    else:
        return
    yield Unfinished(interrupted_finding(message, hint), _ALLOWED_COMMANDS, allows_reading=False)


def undone_marker(project: Project) -> Path | None:
    """Return the path of the file that `haop adopt --undo` leaves in place of the state directory, if there is one."""
    return project.state_directory and project.state_directory.with_suffix(".undone")


def outdated_folder(project: Project) -> Finding | None:
    """Return a finding if the project folder is from before an undo of its adoption, as after a restore of files."""
    marker = undone_marker(project)
    if not (marker and os.path.exists(marker)):  # noqa: PTH110 - it never raises
        return None
    return interrupted_finding(
        f"this adoption was undone, and {project.root} is older than that",
        "move that folder away, and remove haop's override from your Compose files; "
        f"only if you have restored the data of that time too: rm {marker}",
    )
