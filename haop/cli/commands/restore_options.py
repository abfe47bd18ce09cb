"""The options that the restores share, and their values."""

import shlex
from typing import TYPE_CHECKING, Annotated, Any

import typer

from haop.cli import values
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import datetime

    from haop.backup.choice import Target
    from haop.backup.commit import CommitRange
    from haop.restore.request import Source

TARGETS = ("to_time", "to_name", "to_lsn", "before")  # the names of their parameters

_TIME_HELP = 'As "2026-01-31 12:00" or "10 minutes ago".'
_NAME_HELP = "A restore point, or a backup."
_BEFORE_HELP = "Before this commit of haop backup changes."
_ACCEPT_LOSS_HELP = "Stop before damaged or missing WAL."
_LINE_HELP = "The backup history, if the backups have several."
_STORE_TIME_HELP = "Read a versioned store as it was then."
_WITH_NEGATION = {"keep_sequences", "skip_ids"}  # False is a choice
LatestOption = Annotated[bool, typer.Option("--latest", help="The last state that is backed up.")]
TimeOption = Annotated[str | None, typer.Option("--to-time", metavar="TIME", help=_TIME_HELP)]
NameOption = Annotated[str | None, typer.Option("--to-name", metavar="NAME", help=_NAME_HELP)]
LsnOption = Annotated[str | None, typer.Option("--to-lsn", metavar="LSN", help="Position in the WAL, as 0/3000148.")]
BeforeOption = Annotated[str | None, typer.Option("--before", metavar="COMMIT", help=_BEFORE_HELP)]
AcceptLossOption = Annotated[bool, typer.Option("--accept-loss", help=_ACCEPT_LOSS_HELP)]
LineOption = Annotated[str | None, typer.Option("--line", metavar="LINE", help=_LINE_HELP)]
StoreTimeOption = Annotated[str | None, typer.Option("--store-as-of", metavar="TIME", help=_STORE_TIME_HELP)]


def given_options(parameters: Mapping[str, Any]) -> set[str]:
    """Return the names of the parameters that the command line has set."""
    present = {name: value for name, value in parameters.items() if value not in (None, (), [])}
    return {name for name, value in present.items() if value is not False or name in _WITH_NEGATION}


def has_target(parameters: Mapping[str, Any]) -> bool:
    """Return whether a command's parameters name a target."""
    return bool(given_options(parameters) & {*TARGETS, "latest"})


def listing_command(tables: Sequence[str], database: str | None) -> str:
    """Return the command that lists the changes of these tables."""
    words = ["haop", "backup", "changes"]
    for name in tables:
        words += ["--table", name]
    if database:
        words += ["--database", database]
    return shlex.join(words)


def parse_target(
    time: str | None,
    name: str | None,
    lsn: str | None,
    before: str | None,
    *,
    latest: bool,
    listing: str = "haop backup changes",
) -> Target:
    """Return the recovery target of these options. `listing` is the command that helps to find one.

    Raises:
        Refused: not exactly one was given, or it cannot be read.
    """
    from haop.backup.choice import Target
    from haop.backup.commit import Commit
    from haop.model.lsn import Lsn

    given = [each for each in (time, name, lsn, before) if each is not None]
    if len(given) + latest != 1 or "" in given:
        last = "" if len(given) > 1 and not latest else " and --latest"
        hint = f"one of --before, --to-time, --to-name, --to-lsn{last}; what is possible: haop backup list"
        if not given:
            hint = f"find the commit of the mistake: {listing}; then give {hint}"
        several = " Several were given." if len(given) + latest > 1 else ""
        raise Refused(f"restore to which moment?{several}", hint=hint)
    try:
        position = Lsn.parse(lsn) if lsn else None
    except (ValueError, OverflowError) as error:
        raise Refused(f"cannot read {lsn!r}", hint="--to-lsn 0/3000148") from error
    try:
        commit = Commit.parse(before) if before else None
    except ValueError as error:
        hint = "--before takes a commit of haop backup changes, as 0/7A3F120 or 0/7A3F120@2; for a time, use --to-time"
        raise Refused(f"cannot read {before!r}", hint=hint) from error
    return Target(values.moment("--to-time", time) if time else None, position, name, commit)


def parse_commits(text: str) -> CommitRange:
    """Return the commits of an undo. Raises `Refused` if the text cannot be read."""
    from haop.backup.commit import CommitRange

    try:
        return CommitRange.parse(text)
    except ValueError as error:
        hint = "an undo takes commits of haop backup changes, as 0/7A3F120 or 0/7A3F120..0/7B90D48"
        raise Refused(f"cannot read {text!r}", hint=hint) from error


def parse_store_time(text: str | None) -> datetime | None:
    """Return the time that --store-as-of names, if the option was given."""
    return None if text is None else values.moment("--store-as-of", text)


def parse_source(parameters: Mapping[str, Any]) -> Source:
    """Return the state that a command's parameters name for a whole cluster; without a target, the latest."""
    from haop.restore.request import Source

    time, name, lsn, before = (parameters[each] for each in TARGETS)
    return Source(
        target=parse_target(time, name, lsn, before, latest=parameters.get("latest") or not has_target(parameters)),
        accept_loss=parameters["accept_loss"],
        lineage=parameters["line"],
        store_time=parse_store_time(parameters["store_as_of"]),
    )
