"""A `haop restore file --replace` that was killed, and may have left containers of the application stopped."""

from collections.abc import Iterator

from haop.backup.files.records import REPLACEMENT
from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished, interrupted_finding
from haop.model.hint import only_up


def unfinished(project: Project) -> Iterator[Unfinished]:
    if not REPLACEMENT.exists(project) or locks.command_record(project) or not (record := REPLACEMENT.read(project)):
        return
    stopped = f", which has stopped {record.services}" if record.stopped else ""
    message = f"interrupted: the restore of {record.path}{stopped}"
    yield Unfinished(interrupted_finding(message, only_up("repeat that command; or only to end it")))
