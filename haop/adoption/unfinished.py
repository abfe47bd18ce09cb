"""Adoptions that are not finished. While the cluster does not own the data, other commands could start a stale node."""

import os
from collections.abc import Iterator
from pathlib import Path

from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.project import Project, locks
from haop.project.unfinished import Unfinished, interrupted

_OWN = frozenset({"adopt", "adopt --undo", "doctor", "report"})


def unfinished(project: Project) -> Iterator[Unfinished]:
    if not project.spec.application.volumes:
        return
    from haop.application.adoption_record import AdoptionRecord  # noqa: PLC0415 - every command imports this module

    found = AdoptionRecord.read(project.root)
    if found and not found.released and (finding := outdated_folder(project)):
        yield Unfinished(finding, {"report"}, may_look=False)
        return
    if found and found.released:
        message, hint = "haop adopt --undo was interrupted", Hint("complete it: haop adopt --undo", "adopt")
    elif found and (found.override or found.dump) and not found.moved:
        message = "the adoption was interrupted before the cluster got the data"
        hint = Hint(f"complete it: {found.command(project.root)}; or abandon it: haop adopt --undo", "adopt")
    elif found and found.moved and not found.done and not locks.command(project):
        finding = Finding(
            code="adoption-incomplete",
            severity=Severity.INFO,  # `haop up` may have made the cluster whole since
            message="haop adopt was interrupted after the cluster got the data",
            hint=f"complete it: {found.command(project.root)}",
        )
        yield Unfinished(finding, includes_up=True)
        return
    else:
        return
    yield Unfinished(interrupted(message, hint), _OWN, may_look=False)


def undone_marker(project: Project) -> Path | None:
    """What is left of the home after `haop adopt --undo`."""
    return project.state_directory and project.state_directory.with_suffix(".undone")


def outdated_folder(project: Project) -> Finding | None:
    """For a folder that has returned from a backup after the adoption was undone."""
    marker = undone_marker(project)
    if not (marker and os.path.exists(marker)):  # noqa: PTH110 - it never raises
        return None
    return interrupted(
        f"this adoption was undone, and {project.root} is older than that",
        "move that folder away, and remove haop's lines from your Compose files; "
        f"only if you have restored the data of that time too: rm {marker}",
    )
