"""The stages between source and follower, in which only `haop follow` and `haop promote` change the cluster."""

from collections.abc import Iterator

from haop.model.finding import Finding, Severity
from haop.peer.settings import link_of
from haop.project import Project, locks
from haop.project.unfinished import Unfinished, in_progress, interrupted
from haop.state.core import pairing
from haop.state.core.pairing import Stage

_OWN = frozenset({"follow", "promote"})


def unfinished(project: Project) -> Iterator[Unfinished]:
    if not (own := pairing.read(project.records)):
        return
    if own.stage is Stage.PROMOTING:
        found = interrupted("interrupted: haop promote", "complete it: haop promote")
        yield Unfinished(in_progress("haop promote").finding if locks.command(project) else found, _OWN)
    elif own.stage is Stage.YIELDED:
        message = f"this cluster has stopped for a hand-over to {own.peer}, which is not complete"
        hint = f"complete it on {own.peer}: haop promote; or take the writes back here: haop promote"
        yield Unfinished(Finding(code="source-no-primary", severity=Severity.ERROR, message=message, hint=hint), _OWN)
    elif own.stage is Stage.DEMOTED:
        message = f"{own.peer} was promoted, and takes the writes; this cluster is fenced"
        message += f"; it has {own.divergence.summary} that {own.peer} lacks" if own.divergence else ""
        hint = f"make this cluster the follower of {own.peer}: haop follow"
        link = link_of(project.spec)
        if not (link and link.files):  # with a copy of its files, haop stops the application
            hint = f"stop the application here; then {hint}"
        yield Unfinished(Finding(code="superseded", severity=Severity.ERROR, message=message, hint=hint), _OWN)
