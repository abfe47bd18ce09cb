"""Checks and confirms a request of `haop drill`, runs it, and reports the finished runs if it stops early."""

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from haop.addons.unreplicated import unlogged
from haop.core.cluster import Cluster
from haop.core.operations import heal, switchover
from haop.drills import outputs, preflight
from haop.drills.run import DrillRun, Plan
from haop.drills.scenarios import require_known
from haop.drills.series import Suite
from haop.errors import HaopError, Refused
from haop.model.finding import Finding
from haop.model.hint import Hint
from haop.model.text import elapsed_seconds, seconds
from haop.system.dialogue import Operator
from haop.system.progress import Progress

if TYPE_CHECKING:
    from haop.drills.report import Report


def prepare(cluster: Cluster, wanted: Plan, operator: Operator, *, allow_production: bool) -> None:
    """Require valid objectives and the permission to drill; repair what an earlier drill has left."""
    require_known(cluster.project.spec.objectives)
    has_script = bool(wanted.options and wanted.options.load.script)
    if has_script or not all(drill.spares_clients for drill in wanted.drills):
        preflight.require_permission(cluster, given=allow_production)
    heal.repair_first(cluster, operator)


def possible(cluster: Cluster, wanted: Plan, *, skip_others: bool) -> Plan:
    """The plan without the drills that this cluster cannot run; these are refused, unless `skip_others`."""
    unavailable = {drill.name: reason for drill in wanted.drills if (reason := drill.unsupported_reason(cluster))}
    if unavailable and not skip_others:
        name, reason = next(iter(unavailable.items()))
        raise Refused(
            f"drill {name} is not possible: {reason}",
            hint=Hint("haop drill list shows what this cluster can run", "drill"),
        )
    drills = tuple(drill for drill in wanted.drills if drill.name not in unavailable)
    return replace(wanted, drills=drills, unavailable=unavailable)


def confirm(cluster: Cluster, plan: Plan, max_outage: str, operator: Operator) -> DrillRun:
    """Require a healthy cluster and the operator's confirmation; returns the first run. `max_outage` is as typed."""
    first = DrillRun(cluster, plan.drills[0], operator, plan.options)
    first.require_steady_state()
    _announce(cluster, plan, first, max_outage, operator)
    for finding in _losses(cluster, plan):
        operator.warn(finding.message, finding.hint)
    if not operator.assumes_yes:
        clients = preflight.connected_clients(cluster, first.ledger.old_primary)
        operator.confirm_name(f"{_question(cluster, plan, first)}\n{clients}", cluster.project.spec.name)
    outputs.prepare_folder(cluster.project)
    return first


def run(
    cluster: Cluster, plan: Plan, first: DrillRun, progress: Progress, report_stopped: Callable[[Suite], None]
) -> Suite:
    """Run the drills. If a series stops early, `report_stopped` gets the runs so far, and the error is raised."""
    if len(plan.drills) * plan.repeat == 1:
        return plan.suite([first.run()])
    reports: list[Report] = []
    try:
        reports.extend(plan.run(cluster, progress))
    except (HaopError, OSError, KeyboardInterrupt) as error:
        stopped = getattr(error, "message", None) or getattr(error, "strerror", None) or "interrupted"
        report_stopped(plan.suite(reports, stopped))
        raise
    return plan.suite(reports)


def _announce(cluster: Cluster, plan: Plan, first: DrillRun, max_outage: str, operator: Operator) -> None:
    """Print the estimated duration, and warn if no guard is active, or --max-outage is shorter than a failover."""
    if not first.stage.promoter and any(drill.fails_over for drill in plan.drills):
        operator.announce("no guard is active: nothing would fail over, so the drill promotes a standby itself")
    if (total := len(plan.drills) * plan.repeat) > 1:
        length = preflight.duration(cluster.project, plan.drills, plan.repeat)
        operator.announce(f"{total} drills will take about {elapsed_seconds(length)}")
    band = first.expected.write_recovery_seconds
    if band and first.options.max_outage_seconds < band[-1]:
        limit = f"--max-outage {max_outage} may end the drill before a standby takes over"
        operator.announce(f"{limit}: that takes {seconds(band[0])} to {seconds(band[-1])} here")


def _losses(cluster: Cluster, plan: Plan) -> list[Finding]:
    """What the drills cost the application, although they pass: the ledger has only the test clients' rows."""
    if not any(drill.crashes_primary for drill in plan.drills):
        promotes = any(drill.fails_over or drill.moves_primary for drill in plan.drills)
        return switchover.losses(cluster) if promotes else []
    of_crash = unlogged.warnings(cluster, "after a crash")
    named = {finding.code for finding in of_crash}
    return of_crash + [finding for finding in switchover.losses(cluster) if finding.code not in named]


def _question(cluster: Cluster, plan: Plan, first: DrillRun) -> str:
    name, times = cluster.project.spec.name, len(plan.drills) * plan.repeat
    if len(plan.drills) > 1:
        return f"Run {times} drills on '{name}': {', '.join(drill.name for drill in plan.drills)}?"
    role = "a standby" if first.drill.on_standby else "the primary"
    series = f", {times} drills in a row" if times > 1 else ""
    return f"Drill '{first.drill.name}' on {first.stage.target}, {role} of '{name}'{series}: it {first.drill.does}."
