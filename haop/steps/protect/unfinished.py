"""A restore that was interrupted while it replaced the data of a protected container."""

from collections.abc import Iterator

from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished, interrupted_finding
from haop.model.hint import only_up
from haop.steps.protect.records import SWAP


def unfinished(project: Project) -> Iterator[Unfinished]:
    if SWAP.exists(project) and not locks.command_record(project):
        message = "a restore was interrupted, and PostgreSQL may refuse to start"
        yield Unfinished(interrupted_finding(message, only_up("end the restore")), {"up"})
