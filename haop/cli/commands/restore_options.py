"""The recovery target options, and the printed result, of `restore`, `up --from-backup` and `copy`."""

import sys
from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import values
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Sequence

    from haop.backup.choice import Target
    from haop.backup.from_backup import Request
    from haop.backup.recovery import Recovery
    from haop.backup.repository import Line

_TIME_HELP = 'As "2026-01-31 12:00", "yesterday 14:00" or "10 minutes ago"; default zone: this machine\'s.'
_NAME_HELP = "Name of a restore point (the newest with that name) or of a backup."
_ACCEPT_LOSS_HELP = "If WAL is damaged or missing, restore what comes before it."
_LINE_HELP = "If several clusters have written to the backups: which one to restore."
TimeOption = Annotated[str | None, typer.Option("--to-time", metavar="TIME", help=_TIME_HELP)]
NameOption = Annotated[str | None, typer.Option("--to-name", metavar="NAME", help=_NAME_HELP)]
LsnOption = Annotated[str | None, typer.Option("--to-lsn", metavar="LSN", help="Position in the WAL, as 0/3000148.")]
AcceptLossOption = Annotated[bool, typer.Option("--accept-loss", help=_ACCEPT_LOSS_HELP)]
LineOption = Annotated[str | None, typer.Option("--line", metavar="LINE", help=_LINE_HELP)]


def parse_target(time: str | None, name: str | None, lsn: str | None, *, latest: bool) -> "Target":
    """The recovery target of these options.

    Raises:
        Refused: not exactly one was given, or it cannot be read.
    """
    from haop.backup.choice import Target
    from haop.model.lsn import Lsn

    given = [each for each in (time, name, lsn) if each is not None]
    if len(given) + latest != 1 or "" in given:
        last = "" if len(given) > 1 and not latest else " and --latest"
        hint = f"one of --to-time, --to-name, --to-lsn{last}; what is possible: haop backup list"
        several = " Several were given." if len(given) + latest > 1 else ""
        raise Refused(f"restore to which moment?{several}", hint=hint)
    try:
        position = Lsn.parse(lsn) if lsn else None
    except (ValueError, OverflowError) as error:
        raise Refused(f"cannot read {lsn!r}", hint="--to-lsn 0/3000148") from error
    return Target(values.moment("--to-time", time) if time else None, position, name)


def request(
    time: str | None, name: str | None, lsn: str | None, line: str | None, *, accept_loss: bool, yes: bool
) -> "Request":
    """The restore request for a new cluster; without a target, the latest state."""
    from haop.backup.from_backup import Request

    target = parse_target(time, name, lsn, latest=(time, name, lsn) == (None, None, None))
    return Request(
        target=target,
        accept_loss=accept_loss,
        line=line,
        ask=partial(_ask_line, yes=yes),
        confirm=partial(_confirm, yes=yes),
    )


def print_result(recovery: "Recovery", *, as_json: bool = False, shown: "Sequence[str]" = ()) -> None:
    """Print what was restored, and the recovery's warnings that are not in `shown`."""
    from haop.cli.output.console import ERR, OUT, warn

    for remark in recovery.remarks:
        if remark not in shown:
            warn(remark, None)
    choice = recovery.choice
    (ERR if as_json else OUT).print(f"restored {choice.summary}, from backup {choice.backup.id}", soft_wrap=True)


def _confirm(warning: str, *, yes: bool) -> bool:
    from haop.cli.output.console import warn

    warn(warning, None)
    return yes or (sys.stdin.isatty() and typer.confirm("Restore until that commit?", err=True))


def _ask_line(lines: "Sequence[Line]", *, yes: bool) -> "Line":
    """Ask which cluster's line of backups to restore. --yes chooses only one that began first and ended last."""
    from haop.backup.repository import likely_production
    from haop.cli.output.console import ERR

    ERR.print(f"{len(lines)} clusters have written to these backups:", style="yellow")
    for line in lines:
        ERR.print(f"  {line}", soft_wrap=True)
    by_name, likely = {line.name: line for line in lines}, likely_production(lines)
    if yes and likely:
        ERR.print(f"restoring {likely.name}: it was there first, and has the last commit", soft_wrap=True)
        return likely
    if not sys.stdin.isatty():
        raise Refused(
            "which line is to be restored?", hint=f"repeat the command with --line {' or --line '.join(by_name)}"
        )
    typed = typer.prompt("Restore which line", default=likely.name if likely else None, err=True).strip()
    if typed not in by_name:
        raise Refused(f"there is no line {typed!r}; nothing was changed", hint=f"lines: {', '.join(by_name)}")
    return by_name[typed]
