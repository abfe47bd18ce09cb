"""A `haop restore machine` that has written the project, and not its data. `haop up` would start an empty database."""

import shlex
from collections.abc import Iterator

from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished, interrupted_finding
from haop.core.state.records import replacement
from haop.model.hint import Hint
from haop.restore.machine.records import STORE_RESTORE


def unfinished(project: Project) -> Iterator[Unfinished]:
    if not STORE_RESTORE.exists(project) or replacement.pending(project):
        return
    if not (begun := STORE_RESTORE.read(project)) or locks.command_record(project):  # the latter: the restore itself
        return
    if begun.has_data:
        return
    hint = Hint(f"repeat it, with its target if it had one: haop restore machine {shlex.quote(begun.url)}", "restore")
    yield Unfinished(interrupted_finding("haop restore machine has not restored the data yet", hint), {"restore"})
