"""Shared by all commands that run drills: their options, and the order of confirmation, run and report."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from haop.cli import values
from haop.cli.dialogue import Terminal, warning_if_interrupted
from haop.cli.opening import open_cluster
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import show
from haop.errors import Refused
from haop.model import saved_text

if TYPE_CHECKING:
    from haop.drills.scenarios.base import Drill
    from haop.drills.series import Suite
    from haop.drills.workload import DrillOptions

Fault = Literal["kill", "stop", "pause", "partition"]  # the drills of haop drill failover
_MAX_TEXT_LENGTH = 300
_MAX_SCRIPT_BYTES = 2**20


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
        bool, typer.Option("--allow-production", help="Run it on a production cluster, such as an adopted one.")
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

    def drill_options(self) -> DrillOptions:
        """Convert the command-line options into `DrillOptions`.

        Raises:
            Refused: the SQL file or the duration cannot be used.
        """
        from haop.core.project import actor
        from haop.drills.workload import AuditDetails, DrillOptions, Load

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
        text = saved_text.decode(content)
    except OSError as error:
        raise Refused(f"cannot read {file}: {error.strerror}") from error
    except UnicodeError as error:
        raise Refused(f"cannot read {file}: {error}") from error
    if len(content) > _MAX_SCRIPT_BYTES or not text.strip() or "\0" in text:
        raise Refused(f"cannot use {file}: expected SQL statements, at most 1 MiB")
    return text


def run(ctx: typer.Context, drills: tuple[Drill, ...], options: RunOptions, *, all_possible: bool = False) -> None:
    """Run drills once the cluster is healthy and the operator has agreed; show the report, or a table of several.

    Args:
        ctx: the command's context.
        drills: the drills, in order.
        options: the command's options.
        all_possible: skip the drills that the cluster cannot run, instead of refusing.
    """
    from haop.cli.output import drill_results
    from haop.drills import outputs, request
    from haop.drills.run import Plan

    outputs.check(options.output)
    options.check()
    wanted = Plan(drills=drills, repeat=options.repeat, seed=options.seed, options=options.drill_options())
    cluster, terminal = open_cluster(ctx, changing="drill"), Terminal(options.yes)
    request.prepare(cluster, wanted, terminal, allow_production=options.allow_production)
    plan = request.possible(cluster, wanted, skip_others=all_possible)
    first = request.confirm(cluster, plan, options.max_outage, terminal)

    def report(suite: Suite) -> None:
        try:
            page = outputs.write(cluster.project, suite, options.output)
        finally:  # files first: the terminal may be closed; the results are shown even if a file is not written
            show(drill_results.runs(suite), options.as_json)
        show(drill_results.files(page, options.output or ()), options.as_json)

    with warning_if_interrupted(cluster.project):
        suite = request.run(cluster, plan, first, terminal, report_stopped=report)
    report(suite)
    if code := drill_results.EXIT_CODES[suite.worst]:
        raise typer.Exit(code)
