"""The record of a skip of the sequences that a loss of commits requires. Only `haop up` repeats one that has failed."""

from collections.abc import Iterator
from dataclasses import replace

from haop.core.project.base import Project
from haop.core.state.records.failover import UNSKIPPED_IDS, UnskippedIds
from haop.errors import HaopError
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.text import one_line
from haop.system.tolerance import tolerated

_HINT = Hint("remove the cause, then: haop up; or do without: skip_ids = false under [guard], then haop up", "up")


def require(project: Project) -> bool:
    """Record that the next primary must skip its sequences ahead. Returns False if `haop.toml` declines that."""
    if project.spec.guard.skip_ids:
        write(project, UnskippedIds())
    return project.spec.guard.skip_ids


def require_again(project: Project) -> None:
    """Make a failed skip due again; forget it if `haop.toml` now declines it."""
    if unskipped := read(project):
        write(project, replace(unskipped, failure=None) if project.spec.guard.skip_ids else None)


def is_due(project: Project) -> bool:
    """Return whether a skip is required, and has not been tried."""
    unskipped = read(project)
    return project.spec.guard.skip_ids and unskipped is not None and unskipped.failure is None


def failure(project: Project) -> HaopError | None:
    """Return the error of a skip that has failed."""
    unskipped = read(project)
    return as_error(unskipped) if unskipped and unskipped.failure else None


def findings(project: Project) -> Iterator[Finding]:
    if unskipped := read(project):
        error = as_error(unskipped)
        yield Finding(code="ids-not-skipped", severity=Severity.ERROR, message=error.message, hint=error.hint)


def as_error(unskipped: UnskippedIds) -> HaopError:
    why = unskipped.failure or "the skip is not complete, and clients may be refused until it is"
    return HaopError(one_line(f"ids were not skipped ahead, so lost ids may be issued again: {why}"), hint=_HINT)


def read(project: Project) -> UnskippedIds | None:
    return UNSKIPPED_IDS.read_if_intact(project)


def write(project: Project, unskipped: UnskippedIds | None) -> None:
    """Replace or remove the record. An error is only logged: a full disk must not prevent a promotion."""
    with tolerated("the state of the skip of ids was not recorded", OSError):
        UNSKIPPED_IDS.write(project, unskipped)
