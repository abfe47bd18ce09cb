"""The application: global options, and the one place where errors become exit codes."""

import atexit
import gc
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any, cast

import typer

from haop import __version__
from haop.cli import habits, json_output, opening, screen, terminal, values
from haop.cli.commands import MODULES
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.policy import Policy
from haop.clients.docker import clients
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
  haop protect db --backup /mnt/backups/shop
  haop adopt db             automatic failover for your Compose service
  haop demo                 a complete failover in a temporary folder
  haop init shop && haop -C shop up
  haop -C shop drill failover
"""


def commands_of(module: str) -> Mapping[str, Any]:
    """Import a module, and build the commands that its function `register` adds to `haop`."""
    part = typer.Typer(rich_markup_mode=None)
    import_module(module).register(part)
    group = typer.main.get_group(part)
    values.read_leniently(group)
    return group.commands


class _Commands(Mapping[str, Any]):
    """The commands of `haop`. A module is imported, and its commands are built, when one of them is looked up.

    Building all commands would take a tenth of `haop status`.
    """

    def __init__(self, built: Mapping[str, Any]) -> None:
        self._built = dict(built)
        self._names = [*built, *MODULES]

    def __getitem__(self, name: str) -> Any:
        if name not in self._built:
            self._built.update(commands_of(MODULES[name]))
        return self._built[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)


class RootGroup(HabitGroup):
    """The command `haop` itself: every error of parsing or running passes through here."""

    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        values.read_leniently(self)
        self.commands = cast("Any", _Commands(self.commands))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        json_output.begin(args)
        with _reporting_errors():
            return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if (words := habits.translate(args)) == ["--help"]:
            typer.echo(ctx.get_help())
            raise typer.Exit
        return super().resolve_command(ctx, words)

    def invoke(self, ctx: Any) -> Any:
        with clients.closing_new(), _reporting_errors():
            try:
                return super().invoke(ctx)
            except HaopError as error:
                opening.lead_out(ctx, error)
                raise


@contextmanager
def _reporting_errors() -> Iterator[None]:
    """Turn a `HaopError` into a message and an exit code. Any other error is a bug and shows its traceback."""
    try:
        yield
    except typer.Exit:
        raise
    except habits.UsageError as error:
        if refusal := habits.misuse(error):
            raise typer.Exit(terminal.report_error(refusal) or 2) from None
        json_output.print_error(error.format_message(), error.ctx and f"{error.ctx.command_path} --help", 2)
        raise
    except (typer.Abort, KeyboardInterrupt) as error:
        if isinstance(error, typer.Abort) and not isinstance(error.__context__, KeyboardInterrupt):  # Ctrl-D
            json_output.print_error("interrupted at a question", None, 1)
            raise
        sys.stderr.write("\ninterrupted\n")
        json_output.print_error("interrupted", None, 130)
        raise typer.Exit(130) from None
    except Exception as error:
        if isinstance(error, HaopError | OSError) and (code := terminal.report_error(error)):
            raise typer.Exit(code) from None
        # Without its message, which may contain anything.
        json_output.print_error(f"bug in haop: {type(error).__name__}", "see the traceback on standard error", 1)
        raise


app = typer.Typer(
    cls=RootGroup,
    epilog=EPILOG,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,  # its tracebacks show local variables, and with them secrets
    context_settings={"help_option_names": ["-h", "--help"]},
)


@app.command("version")
@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.OTHER, 1)
@habits.hints({"--short -f --format": "haop version"})
def print_version() -> None:
    """Print the version of haop.

    \b
    Examples:
      haop version
    """
    typer.echo(f"haop {__version__}")


def _version(requested: bool) -> None:
    if requested:
        print_version()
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

    Adds backups, alerts and automatic failover to PostgreSQL on Docker Compose, and tests them with drills.
    """
    ctx.obj = folder
    terminal.set_verbosity(ctx, quiet=quiet, verbose=verbose)


def main() -> None:
    """Run the command `haop`."""
    atexit.register(gc.freeze)  # or the collection at exit would scan all modules
    screen.wrap_standard_error()
    terminal.escape_unencodable()
    terminal.show_warnings()
    terminal.handle_signals()
    terminal.clear_libpq_environment()
    app(prog_name="haop")
