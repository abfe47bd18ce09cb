"""The application: global options, and the one place where errors become exit codes."""

import atexit
import gc
import sys
from pathlib import Path
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from haop import __version__
from haop.cli import terminal
from haop.cli.commands import (
    adopt,
    backup,
    cluster,
    connect,
    demo,
    diagnostics,
    guard,
    logs,
    monitoring,
    move,
    restore,
    roles,
    salvage,
    setup,
    support,
)
from haop.cli.drill import commands as drill
from haop.errors import HaopError

EPILOG = """Exit codes:

\b
  0  success
  1  failed partway
  2  refused, nothing changed (usage, bad input)
  3  degraded, difference found, objective missed
  4  no primary or two primaries; drill not run
  5  inconclusive
  130  interrupted

\b
Examples:
  haop demo                 a complete failover in a temporary folder
  haop init shop && haop -C shop up
  haop -C shop drill failover
"""


class ErrorHandlingGroup(TyperGroup):
    """Turns `HaopError` into a message and an exit code. Any other error is a bug and shows its traceback."""

    def invoke(self, ctx: Any) -> Any:
        try:
            return super().invoke(ctx)
        except (HaopError, OSError) as error:
            if (code := terminal.report_error(error)) is None:
                raise
            raise typer.Exit(code) from None
        except KeyboardInterrupt:
            sys.stderr.write("\ninterrupted\n")
            raise typer.Exit(130) from None


app = typer.Typer(
    cls=ErrorHandlingGroup,
    epilog=EPILOG,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,  # its tracebacks show local variables, and with them secrets
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _version(requested: bool) -> None:
    if requested:
        typer.echo(f"haop {__version__}")
        raise typer.Exit


@app.callback()
def root(
    ctx: typer.Context,
    folder: Annotated[Path, typer.Option("-C", metavar="DIR", help="Run in this folder.")] = Path(),
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Print only results and errors.")] = False,
    verbose: Annotated[
        bool, typer.Option("--verbose", "-v", help="Also print each command, query and wait, with its duration.")
    ] = False,
    version: Annotated[  # noqa: ARG001 - its callback prints and exits
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    """High-Availability Operations for PostgreSQL.

    Turns one database into a cluster that survives the loss of a node, and proves it.
    """
    ctx.obj = folder
    terminal.set_verbosity(ctx, quiet=quiet, verbose=verbose)


for group in (setup, adopt, cluster, diagnostics, monitoring, roles, move, logs, connect, restore, demo, support):
    group.register(app)
app.add_typer(backup.app, name="backup")
app.add_typer(drill.app, name="drill")
app.add_typer(move.export_app, name="export")
app.add_typer(guard.app, name="guard")
app.add_typer(monitoring.notify_app, name="notify")
app.add_typer(salvage.app, name="salvage")


def main() -> None:
    """The entry point of the command `haop`."""
    # Garbage collection that scans the modules, during imports and at exit, would take a fifth of a command's time.
    gc.set_threshold(50_000)
    atexit.register(gc.freeze)
    terminal.escape_unencodable()
    terminal.handle_signals()
    terminal.clear_libpq_environment()
    app(prog_name="haop")
