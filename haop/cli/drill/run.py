"""Shared by all commands that run drills: options, confirmation, output files and the exit code."""

import inspect
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from haop.cli import options as cli_options
from haop.cli import values
from haop.cli.options import JsonOption, YesOption, confirm_name, open_cluster
from haop.errors import HaopError, Refused
from haop.system import state_file

if TYPE_CHECKING:
    from haop.cluster import Cluster
    from haop.drills.catalogue.base import Drill
    from haop.drills.ledger import Ledger
    from haop.drills.measure import Result
    from haop.drills.report import Report
    from haop.drills.run import DrillRun, Plan
    from haop.drills.series import Suite
    from haop.drills.workload import DrillOptions
    from haop.project import Project

Fault = Literal["kill", "stop", "pause", "partition"]  # the drills of haop drill failover
_MAX_TEXT_LENGTH = 300
_MAX_SCRIPT_BYTES = 2**20
_HTML = ".html"


@dataclass(frozen=True, slots=True, kw_only=True)
class RunOptions:
    """Each field is an option of `haop drill failover`, `run` and `suite`."""

    repeat: Annotated[int, typer.Option(metavar="N", min=1, help="Run each drill N times, in turns.")] = 1
    seed: Annotated[
        int | None, typer.Option(metavar="N", help="Vary the order and the instants of the faults, repeatably.")
    ] = None
    yes: YesOption = False
    as_json: JsonOption = False
    output: Annotated[
        list[Path] | None,
        typer.Option("--output", "-o", metavar="FILE", help="Also write a page (.html), Markdown (.md), JUnit (.xml)."),
    ] = None
    clients: Annotated[int, typer.Option(metavar="N", min=1, max=100, help="Clients that write rows.")] = 2
    readers: Annotated[int, typer.Option(metavar="N", min=1, max=100, help="Clients that read.")] = 1
    rate: Annotated[int, typer.Option(metavar="N", min=10, max=1000, help="Rows a second that each writes.")] = 200
    sql: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="SQL that one more client repeats, with the application's rights."),
    ] = None
    route: Annotated[
        Literal["direct", "endpoint"] | None,
        typer.Option(help="How the clients connect; default: through the endpoint if there is one, else to all nodes."),
    ] = None
    max_outage: Annotated[
        str, typer.Option(metavar="30s", help="Repair the cluster if writes fail for longer than this.")
    ] = "60s"
    allow_production: Annotated[
        bool, typer.Option("--allow-production", help='Run it although haop.toml has environment = "production".')
    ] = False
    approved_by: Annotated[str, typer.Option(metavar="NAME", help="For the report: who approved the drill.")] = ""
    ticket: Annotated[str, typer.Option(metavar="ID", help="For the report: the ticket that it belongs to.")] = ""
    reason: Annotated[str, typer.Option(metavar="TEXT", help="For the report: why it is run.")] = ""

    def check(self) -> None:
        """Refuse text that a report cannot store, before any fault is injected."""
        for text in (self.approved_by, self.ticket, self.reason):
            if len(text) > _MAX_TEXT_LENGTH:
                raise Refused(f"--approved-by, --ticket and --reason: at most {_MAX_TEXT_LENGTH} characters")
            try:
                text.encode()
            except UnicodeEncodeError as error:
                raise Refused("--approved-by, --ticket and --reason: not valid UTF-8") from error

    def drill_options(self) -> "DrillOptions":
        """Convert the command-line options into `DrillOptions`.

        Raises:
            Refused: the SQL file or the duration cannot be used.
        """
        from haop.drills.workload import AuditDetails, DrillOptions, Load
        from haop.project import actor

        max_outage_seconds = values.duration("--max-outage", self.max_outage)
        if max_outage_seconds < 1:
            raise Refused("--max-outage: expected at least 1s: a busy machine alone can take so long")
        script = _read_script(self.sql) if self.sql else ""
        return DrillOptions(
            occasion=AuditDetails(actor(), self.approved_by, self.ticket, self.reason),
            load=Load(writers=self.clients, readers=self.readers, pace=1 / self.rate, script=script),
            route=self.route,
            max_outage_seconds=max_outage_seconds,
        )


def runs_drills(command: Callable[..., None]) -> Callable[..., None]:
    """Give a command all fields of `RunOptions` as options; it gets them together, as its argument `options`."""
    names = {field.name for field in fields(RunOptions)}
    own = [each for each in inspect.signature(command).parameters.values() if each.name != "options"]
    shared = [
        inspect.Parameter(field.name, inspect.Parameter.KEYWORD_ONLY, default=field.default, annotation=field.type)
        for field in fields(RunOptions)
    ]

    def wrapper(*arguments: Any, **values: Any) -> None:  # other commands call it, too, with only some options
        options = RunOptions(**{name: values.pop(name) for name in names & values.keys()})
        command(*arguments, **values, options=options)

    wrapper.__name__, wrapper.__doc__ = command.__name__, command.__doc__
    wrapper.__annotations__ = {each.name: each.annotation for each in (*own, *shared)}
    wrapper.__signature__ = inspect.Signature([*own, *shared])  # type: ignore[attr-defined]  # what typer reads
    return wrapper


def _read_script(file: Path) -> str:
    if file.exists() and not file.is_file():  # reading a pipe could block
        raise Refused(f"cannot read {file}: it is not a regular file")
    try:
        with file.open("rb") as opened:
            content = opened.read(_MAX_SCRIPT_BYTES + 1)
        text = content.decode()
    except OSError as error:
        raise Refused(f"cannot read {file}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise Refused(f"cannot read {file}: not valid UTF-8") from error
    if len(content) > _MAX_SCRIPT_BYTES or not text.strip() or "\0" in text:
        raise Refused(f"cannot use {file}: expected SQL statements, at most 1 MiB")
    return text


def run(ctx: typer.Context, drills: "tuple[Drill, ...]", options: RunOptions, *, all_possible: bool = False) -> None:
    """Run drills once the cluster is healthy and the operator has agreed; show the report, or a table of several.

    Args:
        ctx: the command's context.
        drills: the drills, in order.
        options: the command's options.
        all_possible: skip the drills that the cluster cannot run, instead of refusing.
    """
    from haop.cli.output.console import Steps
    from haop.drills import preflight
    from haop.drills.catalogue import require_known
    from haop.drills.run import DrillRun, Plan

    _check_outputs(options.output)
    options.check()
    drill_options = options.drill_options()
    cluster = open_cluster(ctx, changing="drill", guarded=True)
    require_known(cluster.project.spec.objectives)
    preflight.require_permission(cluster, given=options.allow_production)
    cli_options.repair_if_interrupted(cluster, assume=options.yes)
    unavailable = {drill.name: reason for drill in drills if (reason := drill.unsupported_reason(cluster))}
    if all_possible:
        drills = tuple(drill for drill in drills if drill.name not in unavailable)
    for name, reason in {} if all_possible else unavailable.items():
        raise Refused(f"drill {name} is not possible: {reason}", hint="haop drill list shows what this cluster can run")
    plan = Plan(drills=drills, repeat=options.repeat, seed=options.seed, unavailable=unavailable, options=drill_options)
    first = DrillRun(cluster, drills[0], Steps(), drill_options)
    first.require_steady_state()
    _announce(cluster, plan, first, options)
    if not options.yes:
        question = (
            f"{_question(cluster, plan, first)}\n{preflight.connected_clients(cluster, first.ledger.old_primary)}"
        )
        confirm_name(question, cluster.project.spec.name)
    _prepare_report_folder(cluster.project)
    reports: list[Report] = []
    try:
        reports.extend([first.run()] if len(drills) * options.repeat == 1 else plan.run(cluster, Steps()))
    except (HaopError, OSError, KeyboardInterrupt) as error:
        if len(drills) * options.repeat > 1:
            stopped = getattr(error, "message", None) or getattr(error, "strerror", None) or "interrupted"
            _show(cluster, plan.suite(reports, stopped), options)
        raise
    finally:
        cli_options.warn_if_interrupted(cluster)
    _exit(_show(cluster, plan.suite(reports), options))


def _announce(cluster: "Cluster", plan: "Plan", first: "DrillRun", options: RunOptions) -> None:
    """Print the estimated duration, and warn if no guard is active, or --max-outage is shorter than a failover."""
    from haop.drills.preflight import duration
    from haop.model.text import elapsed_seconds, seconds

    if not first.stage.promoter and any(drill.fails_over for drill in plan.drills):
        typer.echo("no guard is active: nothing would fail over, so the drill promotes a standby itself", err=True)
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


def _show(cluster: "Cluster", suite: "Suite", options: "RunOptions") -> "Result":
    """Show the results, and write the files; returns the verdict."""
    from haop.cli.output import console
    from haop.cli.output import drill as drill_report

    page = None
    try:
        page = _write_outputs(cluster.project, suite, options.output)
    finally:  # files first: the terminal may be closed, and the results are shown even if a file could not be written
        if options.as_json:
            console.print_json(suite.subject.document())
        elif suite.reports:
            console.OUT.print(drill_report.render(suite.subject))
    if page and not options.as_json:
        for file in options.output or ():
            console.OUT.print(f"written: {file}", style="dim", soft_wrap=True)
        console.OUT.print(f"page: {page}", style="dim", soft_wrap=True)
    return suite.worst


def _exit(result: "Result") -> None:
    from haop.drills.measure import Result

    if code := {Result.PASSED: 0, Result.MISSED: 3, Result.INCONCLUSIVE: 5}[result]:
        raise typer.Exit(code)


def _check_outputs(files: Sequence[Path] | None) -> None:
    """Refuse output files that cannot be written, before any fault is injected.

    Raises:
        Refused: the suffix names no format, or the folder does not exist.
    """
    from haop.drills import export

    for file in files or ():
        if file.suffix not in {_HTML, *export.WRITERS}:
            raise Refused(f"cannot write {file}: unknown format", hint="end the name with .html, .md or .xml")
        target = Path(os.path.realpath(file))  # it may be a link
        if not target.parent.is_dir():
            raise Refused(f"cannot write {file}: folder {target.parent} does not exist")
        if target.is_dir() or not os.access(target if target.exists() else target.parent, os.W_OK):
            raise Refused(f"cannot write {file}: permission denied, or it is a folder")


def _prepare_report_folder(project: "Project") -> None:
    """Create the folder of the reports, before any fault is injected.

    Raises:
        Refused: the folder cannot be created, or is not writable.
    """
    folder = project.drills
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with TemporaryFile(dir=folder):
            pass
    except OSError as error:
        raise Refused(f"cannot write reports to {folder}: {error.strerror}") from error


def _write_outputs(project: "Project", suite: "Suite", files: Sequence[Path] | None) -> Path | None:
    """Write the page of a single run or of a suite into the project's state, and the files that were asked for.

    Returns:
        The path of the HTML report; None if no run completed.

    Raises:
        HaopError: a file cannot be written.
    """
    from haop.drills import export
    from haop.drills.page import page_of, suite_page
    from haop.drills.report import Report

    page = None
    if suite.reports:
        page = page_of(project, min(report.id for report in suite.reports))
        if not isinstance(suite.subject, Report):
            page = page.with_name(f"{page.stem}-suite{_HTML}")
            state_file.replace(page, suite_page(suite, lambda report: _ledger(project, report)))
    for file in files or ():
        try:
            if file.suffix != _HTML:
                file.write_text(export.WRITERS[file.suffix](suite), encoding="utf-8")
            elif page:
                file.write_bytes(page.read_bytes())
        except OSError as error:
            raise HaopError(f"cannot write {file}: {error.strerror}", hint="the reports are in .haop/drills") from error
    return page


def _ledger(project: "Project", report: "Report") -> "Ledger | None":
    from haop.drills import ledger

    path = project.drills / f"{report.id}.ledger.gz"
    return ledger.load(path) if path.exists() else None
