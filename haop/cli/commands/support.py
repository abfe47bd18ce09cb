"""explain, report: what a code means; an archive for a support request."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.options import JsonOption, become_owner, folder
from haop.cli.output import show
from haop.cli.policy import Policy


def register(app: typer.Typer) -> None:
    app.command()(explain)
    app.command()(report)


@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.DIAGNOSE, 2)
def explain(
    code: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CODE]", help="Code of a finding, as status, doctor, adopt or an alert print it."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Explain a finding: what it means, and what to do.

    Also explains alerts and the codes of haop adopt. Without CODE, lists all codes. Needs no project and no network.

    \b
    Examples:
      haop explain no-primary
      haop explain start-here
      haop explain
    """
    from haop.cli.output import explain as results
    from haop.model.catalogue.explanations import explain, explanations

    show(results.sections(explain(" ".join(code))) if code else results.index(explanations()), as_json)


@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder="runs",
    traits=("reports lost state",),
)
@listed(Task.DIAGNOSE, 5)
def report(
    ctx: typer.Context,
    output: Annotated[
        Path | None,
        typer.Option("--output", "-o", metavar="FILE", help="The archive; default: haop-report-TIME.tar.gz, here."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Write an archive for a support request, without secrets.

    It has the configuration, status, doctor, events, logs, drills and versions; no password, key, query or row. Names
    and addresses of machines, roles and databases stay. It changes nothing, sends nothing and overwrites no file.

    Works also while the cluster or Docker is down, or haop.toml or .env is broken: manifest.json names each part that
    is missing, and the exit code is still 0.

    \b
    Examples:
      haop report
      haop report --output /tmp/shop.tar.gz && tar -xzOf /tmp/shop.tar.gz | less
    """
    from haop.cli.output import report as results
    from haop.core import project
    from haop.diagnostics.report import archive

    root, now = project.find(folder(ctx)), datetime.now(UTC)
    path = (output or Path(f"haop-report-{now:%Y%m%dT%H%M%S}.tar.gz")).absolute()
    become_owner(root, (root / project.CONFIG).resolve())
    show(results.written(path, archive.write(path, now, lambda: results.gather(root, Terminal()))), as_json)
