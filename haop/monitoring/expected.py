"""The findings that planned work causes with a second machine, or in a protected container. They send no message.

`haop status` and the metrics show them nevertheless. If the work fails, or takes too long, they raise their alerts.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from haop.core.project import Project, guard_hold, planned_work
from haop.core.project.planned_work import PROMOTE, STACK_STOPPED
from haop.core.state.records import pairing, replacement
from haop.core.state.records.pairing import Stage
from haop.model import catalogue
from haop.model.finding import Finding

_OUTAGE_SECONDS, _REBUILDING_SECONDS = 180.0, 6 * 3600.0
_RESTARTS = {STACK_STOPPED, "up", "restart"}
_NO_PRIMARY = {"no-primary", "source-no-primary", "source-stopped"}
_NEVER_PLANNED = {
    "backup-disk-full", "backup-second-writer", "certificate-ends", "commits-discarded", "commits-lost",
    "connections-full", "connections-high", "connections-short", "deadlocks", "disk-filling", "disk-full", "disk-short",
    "disk-unwritable", "fence-broken", "fence-failed", "follower-silent", "out-of-memory", "record-damaged",
    "source-silent", "superseded", "transaction-id-age", "two-primaries",
}  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class Expected:
    """The kinds of findings that planned work explains."""

    outage: bool = False  # writes fail
    rebuilding: bool = False  # the standbys, the backups and the other services have yet to take their new roles

    def __or__(self, other: Expected) -> Expected:
        return Expected(outage=self.outage or other.outage, rebuilding=self.rebuilding or other.rebuilding)

    def after(self, seconds: float) -> Expected:
        """Return what is still expected once the work has lasted `seconds`: a command may hang, or be suspended."""
        return Expected(
            outage=self.outage and seconds < _OUTAGE_SECONDS,
            rebuilding=self.rebuilding and seconds < _REBUILDING_SECONDS,
        )

    def others(self, findings: Iterable[Finding]) -> tuple[Finding, ...]:
        """Return the findings that the planned work does not explain."""
        return tuple(each for each in findings if not self._includes(each))

    def _includes(self, finding: Finding) -> bool:
        if finding.code in _NEVER_PLANNED:
            return False
        entry = catalogue.find(finding.code)
        if finding.code in _NO_PRIMARY or (entry and entry.stops_writes):
            return self.outage
        return self.rebuilding


NOTHING = Expected()
_HAND_OVER = Expected(outage=True, rebuilding=True)


def of_planned_work(project: Project) -> Expected:
    """Return the kinds of findings that planned work explains at this moment."""
    if project.spec.deployment.manages_nodes:
        return _of_two_machines(project)
    is_replacing = planned_work.running_command(project) == "restore" and replacement.pending(project)
    return Expected(outage=True, rebuilding=True) if is_replacing else NOTHING


def _of_two_machines(project: Project) -> Expected:
    """Return the kinds of findings that a hand-over, or a restart of a cluster with a follower, explains.

    A `haop promote` that has changed no role yet may be waiting at its question.
    """
    if not (project.spec.has_link and (stage := pairing.stage_of(project.records))):
        return NOTHING
    contact = pairing.read_contact(project.records)
    theirs = contact.theirs if contact and not contact.is_silent else None
    if planned_work.running_command(project) == PROMOTE:
        if stage is Stage.SOURCE:
            return Expected(outage=guard_hold.holding_command(project) is not None, rebuilding=True)
        if stage is Stage.PROMOTING or (theirs and theirs.stage is Stage.YIELDED):
            return _HAND_OVER
    if stage in {Stage.YIELDED, Stage.FOLLOWER} and theirs and theirs.work == PROMOTE:
        return _HAND_OVER
    if stage.has_one_node != project.spec.follows:  # this guard is about to restart in the other role
        return _HAND_OVER
    return Expected(outage=stage is Stage.SOURCE and planned_work.read(project.records) in _RESTARTS)
