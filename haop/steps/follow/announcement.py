"""The guard announces planned work to the link and to the notifier, which cannot see the locks of commands."""

from haop.core.project import Project, guard_hold, planned_work
from haop.core.project.audit import record
from haop.core.project.planned_work import NODES_STOPPED, PROMOTE, STACK_STOPPED
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing, Stage
from haop.core.state.records.runtimes import METRICS_FOLDER
from haop.guard import application_stack
from haop.monitoring import expected, planned_stop

_RESTART_THE_GUARD = {"follow", PROMOTE, "restart", "up"}


def announce_work(project: Project) -> None:
    """Record the operator's running command or deliberate stop, so that neither machine reports it as a failure.

    The service `link` sends the record to the other machine. An expected restart is also announced to the notifier.
    """
    records = project.records
    if work := _current_work(project):
        planned_work.write(records, work)
    elif planned_work.read(records) not in {None, PROMOTE}:  # after a promotion the other machine needs a moment
        contact = pairing.read_contact(records)
        if contact and contact.own.position:
            planned_work.write(records, None)
    if planned_work.running_command(project) in _RESTART_THE_GUARD or expected.of_planned_work(project).rebuilding:
        planned_stop.announce_restart(METRICS_FOLDER.path(records))


def record_hand_over(project: Project, paired: Pairing) -> None:
    """Record a lossless hand-over in the former source's audit trail, unless `haop follow` has changed the role."""
    if paired.stage is Stage.FOLLOWER and not paired.divergence and planned_work.running_command(project) != "follow":
        record(project, "guard handed over", f"haop promote was run on {paired.peer}, which has every commit")


def _current_work(project: Project) -> str | None:
    if planned_work.running_command(project) == PROMOTE:
        return PROMOTE
    if application_stack.stopped_at(project):
        return STACK_STOPPED
    if command := guard_hold.holding_command(project):
        return command.partition(" ")[0]
    return NODES_STOPPED if guard_hold.down_since(project) else None
