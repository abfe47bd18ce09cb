"""The stages between source and follower, in which only `haop follow` and `haop promote` change the cluster."""

from collections.abc import Iterator

from haop.core.project import Project, locks
from haop.core.project.unfinished import Unfinished, in_progress, interrupted_finding
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Stage
from haop.model.finding import Finding, Severity
from haop.steps.peer.settings import link_of

_ALLOWED_COMMANDS = frozenset({"follow", "promote"})


def unfinished(project: Project) -> Iterator[Unfinished]:
    """Yield the promotion, hand-over or demotion that is not complete on this machine."""
    if not (paired := pairing.read(project.records)):
        return
    if paired.stage is Stage.PROMOTING:
        found = interrupted_finding("interrupted: haop promote", "complete it: haop promote")
        yield Unfinished(
            in_progress("haop promote").finding if locks.command_record(project) else found, _ALLOWED_COMMANDS
        )
    elif paired.stage is Stage.YIELDED:
        message = f"this cluster has stopped for a hand-over to {paired.peer}, which is not complete"
        hint = f"complete it on {paired.peer}: haop promote; or take the writes back here: haop promote"
        yield Unfinished(
            Finding(code="source-no-primary", severity=Severity.ERROR, message=message, hint=hint), _ALLOWED_COMMANDS
        )
    elif paired.stage is Stage.DEMOTED:
        message = f"{paired.peer} was promoted, and takes the writes; this cluster is fenced"
        message += f"; it has {paired.divergence.summary} that {paired.peer} lacks" if paired.divergence else ""
        hint = f"make this cluster the follower of {paired.peer}: haop follow"
        link = link_of(project.spec)
        if not (link and link.files):  # with the file sync, haop stops the application
            hint = f"stop the application here; then {hint}"
        yield Unfinished(
            Finding(code="superseded", severity=Severity.ERROR, message=message, hint=hint), _ALLOWED_COMMANDS
        )
