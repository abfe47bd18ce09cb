"""Adoptions that are not finished. While the cluster does not own the data, other commands could start a stale node."""

from collections.abc import Iterator

from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.project import Project, locks
from haop.project.unfinished import Unfinished, interrupted

_OWN = frozenset({"adopt", "adopt --undo", "doctor", "report"})


def unfinished(project: Project) -> Iterator[Unfinished]:
    if not project.spec.application.volumes:
        return
    from haop.adoption.record import Record  # noqa: PLC0415 - every command imports this module

    found = Record.read(project.root)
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
