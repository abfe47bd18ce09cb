"""The options that all commands share that run drills."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from haop.cli.options import JsonOption, YesOption
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.drills.workload import DrillOptions

Fault = Literal["kill", "stop", "pause", "partition"]  # the drills of haop drill failover
_LONGEST_TEXT = 300
_LARGEST_SCRIPT = 2**20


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
        """Refuse what no report could hold, before anything is broken."""
        for text in (self.approved_by, self.ticket, self.reason):
            if len(text) > _LONGEST_TEXT:
                raise Refused(f"--approved-by, --ticket and --reason: at most {_LONGEST_TEXT} characters")
            try:
                text.encode()
            except UnicodeEncodeError as error:
                raise Refused("--approved-by, --ticket and --reason: not valid UTF-8") from error

    def of_drills(self) -> "DrillOptions":
        """What the drills themselves need.

        Raises:
            Refused: the SQL file or the duration cannot be used.
        """
        from haop.drills.workload import DrillOptions, Load, Occasion
        from haop.model.config.table import parse_duration
        from haop.project import actor

        try:
            max_outage_seconds = parse_duration(self.max_outage)
        except ValueError as error:
            raise Refused(f"--max-outage: {error}") from error
        if max_outage_seconds < 1:
            raise Refused("--max-outage: expected at least 1s: a busy machine alone can take so long")
        script = _script(self.sql) if self.sql else ""
        return DrillOptions(
            occasion=Occasion(actor(), self.approved_by, self.ticket, self.reason),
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

    def called(*arguments: Any, **values: Any) -> None:  # other commands call it, too, with only some options
        options = RunOptions(**{name: values.pop(name) for name in names & values.keys()})
        command(*arguments, **values, options=options)

    called.__name__, called.__doc__ = command.__name__, command.__doc__
    called.__annotations__ = {each.name: each.annotation for each in (*own, *shared)}
    called.__signature__ = inspect.Signature([*own, *shared])  # type: ignore[attr-defined]  # what typer reads
    return called


def _script(file: Path) -> str:
    if file.exists() and not file.is_file():  # a pipe would keep us waiting
        raise Refused(f"cannot read {file}: it is not a regular file")
    try:
        with file.open("rb") as opened:
            content = opened.read(_LARGEST_SCRIPT + 1)
        text = content.decode()
    except OSError as error:
        raise Refused(f"cannot read {file}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise Refused(f"cannot read {file}: not valid UTF-8") from error
    if len(content) > _LARGEST_SCRIPT or not text.strip() or "\0" in text:
        raise Refused(f"cannot use {file}: expected SQL statements, at most 1 MiB")
    return text
