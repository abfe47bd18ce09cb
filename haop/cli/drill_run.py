"""What the commands have in common that run drills: ask, run, show, and the exit code."""

from typing import TYPE_CHECKING

import typer

from haop.cli import healing
from haop.cli.drill_options import RunOptions
from haop.cli.options import confirm_name, open_cluster
from haop.errors import HaopError, Refused

if TYPE_CHECKING:
    from haop.cluster import Cluster
    from haop.drills.catalogue.base import Drill
    from haop.drills.repeat import Plan
    from haop.drills.report import Report
    from haop.drills.run import DrillRun
    from haop.drills.series import Suite
    from haop.drills.verdict import Word


def run(ctx: typer.Context, drills: "tuple[Drill, ...]", options: RunOptions, *, all_possible: bool = False) -> None:
    """Run drills once the cluster is healthy and the operator has agreed; show the report, or a table of several.

    Args:
        ctx: the command's.
        drills: one after the other.
        options: of the command.
        all_possible: leave out what the cluster cannot run.
    """
    from haop.cli import drill_files
    from haop.cli.steps import Steps
    from haop.drills import precautions
    from haop.drills.catalogue import require_known
    from haop.drills.repeat import Plan
    from haop.drills.run import DrillRun

    drill_files.check(options.output)
    options.check()
    drill_options = options.of_drills()
    cluster = open_cluster(ctx, changing="drill", guarded=True)
    require_known(cluster.project.spec.objectives)
    precautions.require_permission(cluster, given=options.allow_production)
    healing.heal_first(cluster, assume=options.yes)
    unavailable = {drill.name: reason for drill in drills if (reason := drill.obstacle(cluster))}
    if all_possible:
        drills = tuple(drill for drill in drills if drill.name not in unavailable)
    for name, reason in {} if all_possible else unavailable.items():
        raise Refused(f"drill {name} is not possible: {reason}", hint="haop drill list shows what this cluster can run")
    plan = Plan(drills=drills, repeat=options.repeat, seed=options.seed, unavailable=unavailable, options=drill_options)
    first = DrillRun(cluster, drills[0], Steps(), drill_options)
    first.require_steady_state()
    _announce(cluster, plan, first, options)
    if not options.yes:
        question = f"{_question(cluster, plan, first)}\n{precautions.connected(cluster, first.ledger.old_primary)}"
        confirm_name(question, cluster.project.spec.name)
    drill_files.prepare(cluster.project)
    reports: list[Report] = []
    try:
        reports.extend([first.run()] if len(drills) * options.repeat == 1 else plan.run(cluster, Steps()))
    except (HaopError, OSError, KeyboardInterrupt) as error:
        if len(drills) * options.repeat > 1:
            stopped = getattr(error, "message", None) or getattr(error, "strerror", None) or "interrupted"
            _show(cluster, plan.suite(reports, stopped), options)
        raise
    finally:
        healing.remind(cluster)
    _exit(_show(cluster, plan.suite(reports), options))


def _announce(cluster: "Cluster", plan: "Plan", first: "DrillRun", options: RunOptions) -> None:
    """How long several drills will take, and whether the operator's limit is too short for a failover."""
    from haop.drills.expectation import duration
    from haop.model.text import elapsed_seconds, seconds

    if (total := len(plan.drills) * plan.repeat) > 1:
        length = duration(cluster.project, plan.drills, plan.repeat)
        typer.echo(f"{total} drills will take about {elapsed_seconds(length)}", err=True)
    band = first.expected.write_recovery_seconds
    if band and first.options.max_outage_seconds < band[-1]:
        limit = f"--max-outage {options.max_outage} may end the drill before a standby takes over"
        typer.echo(f"{limit}: that takes {seconds(band[0])} to {seconds(band[-1])} here", err=True)


def _question(cluster: "Cluster", plan: "Plan", first: "DrillRun") -> str:
    name, times = cluster.project.spec.name, len(plan.drills) * plan.repeat
    if len(plan.drills) > 1:
        return f"Run {times} drills on '{name}': {', '.join(drill.name for drill in plan.drills)}?"
    role = "a standby" if first.drill.on_standby else "the primary"
    series = f", {times} drills in a row" if times > 1 else ""
    return f"Drill '{first.drill.name}' on {first.stage.target}, {role} of '{name}'{series}: it {first.drill.does}."


def _show(cluster: "Cluster", suite: "Suite", options: "RunOptions") -> "Word":
    """Show the results, and write the files; returns the verdict."""
    from haop.cli import console, drill_files, drill_report

    page = None
    try:
        page = drill_files.write(cluster.project, suite, options.output)
    finally:  # files first: the terminal may be closed, and the results are shown even if a file could not be written
        if options.as_json:
            console.print_json(suite.subject.document())
        elif suite.reports:
            console.OUT.print(drill_report.drawn(suite.subject))
    if page and not options.as_json:
        for file in options.output or ():
            console.OUT.print(f"written: {file}", style="dim", soft_wrap=True)
        console.OUT.print(f"page: {page}", style="dim", soft_wrap=True)
    return suite.worst


def _exit(word: "Word") -> None:
    from haop.drills.verdict import Word

    if code := {Word.PASSED: 0, Word.MISSED: 3, Word.INCONCLUSIVE: 5}[word]:
        raise typer.Exit(code)
