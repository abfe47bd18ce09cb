"""A `haop restore deployment` that was killed, and may have left the application stopped."""

from collections.abc import Iterator

from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished, interrupted_finding
from haop.model.hint import Hint
from haop.restore.deployment.records import BEGUN_RETURN


def unfinished(project: Project) -> Iterator[Unfinished]:
    if BEGUN_RETURN.exists(project) and not locks.command_record(project):
        message = "interrupted: haop restore deployment, which may have stopped the application"
        finding = interrupted_finding(message, Hint("repeat it: haop restore deployment", "restore"))
        # A protected container may have half of its data swapped. A cluster must still be able to fail over.
        yield Unfinished(finding, {"restore deployment", "up"} if project.spec.container else (), includes_up=True)
