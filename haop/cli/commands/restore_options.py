"""The recovery target options of `restore`, `up --from-backup` and `copy`."""

from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import values
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

    from haop.backup.choice import Target
    from haop.backup.commit import CommitRange
    from haop.restore.request import Source

_TIME_HELP = 'As "2026-01-31 12:00", "yesterday 14:00" or "10 minutes ago"; default zone: this machine\'s.'
_NAME_HELP = "Name of a restore point (the newest with that name) or of a backup."
_BEFORE_HELP = "Everything before this commit of haop backup changes, as 0/7A3F120 or 0/7A3F120@2."
_ACCEPT_LOSS_HELP = "If WAL is damaged or missing, restore what comes before it."
_LINE_HELP = "If several clusters have written to the backups: which lineage to restore."
_STORE_TIME_HELP = "Read the offsite store as it was at this time, before objects were overwritten. Needs versions."
_NOT_WHOLE = {"undo", "table", "schema", "database", "username", "path", "source", "production"}
_OF_UNDO = {"undo", "with_other_commits", "table", "database", "dry_run", "yes"}
_OF_FROM = ("backup", "no_files", "line", "store_as_of", "image", "postgres")
TimeOption = Annotated[str | None, typer.Option("--to-time", metavar="TIME", help=_TIME_HELP)]
NameOption = Annotated[str | None, typer.Option("--to-name", metavar="NAME", help=_NAME_HELP)]
LsnOption = Annotated[str | None, typer.Option("--to-lsn", metavar="LSN", help="Position in the WAL, as 0/3000148.")]
BeforeOption = Annotated[str | None, typer.Option("--before", metavar="COMMIT", help=_BEFORE_HELP)]
AcceptLossOption = Annotated[bool, typer.Option("--accept-loss", help=_ACCEPT_LOSS_HELP)]
LineOption = Annotated[str | None, typer.Option("--line", metavar="LINE", help=_LINE_HELP)]
StoreTimeOption = Annotated[str | None, typer.Option("--store-as-of", metavar="TIME", help=_STORE_TIME_HELP)]


def require_fitting(parameters: "Mapping[str, object]") -> None:
    """Refuse options of `haop restore`, by the names of their parameters, that belong to another kind of restore."""
    given = [name for name, value in parameters.items() if value is not False and value not in (None, (), [])]
    if parameters["keep_sequences"] is not None and {*given} & _NOT_WHOLE:
        hint = "leave it out: only a restore of the whole cluster, while it runs, can read its sequences"
        raise Refused("--keep-sequences is no option of this restore", hint=hint)
    if "undo" in given and {*given} - _OF_UNDO:
        hint = "beside it, give only --table, --database, --with-other-commits or --dry-run"
        raise Refused("--undo needs no target, and takes no option of another restore", hint=hint)
    for main, option, names in (("undo", "--undo", ("with_other_commits",)), ("source", "--from", _OF_FROM)):
        if main not in given and (stray := [name.replace("_", "-") for name in names if name in given]):
            raise Refused(f"--{stray[0]} is an option of {option}", hint=f"leave it out, or add {option}")


def parse_target(
    time: str | None,
    name: str | None,
    lsn: str | None,
    before: str | None,
    *,
    latest: bool,
    listing: str = "haop backup changes",
) -> "Target":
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


def parse_commits(text: str) -> "CommitRange":
    """Return the commits that --undo names. Raises `Refused` if the text cannot be read."""
    from haop.backup.commit import CommitRange

    try:
        return CommitRange.parse(text)
    except ValueError as error:
        hint = "--undo takes commits of haop backup changes, as 0/7A3F120 or 0/7A3F120..0/7B90D48"
        raise Refused(f"cannot read {text!r}", hint=hint) from error


def parse_store_time(text: str | None) -> "datetime | None":
    """Return the time that --store-as-of names, if the option was given."""
    return None if text is None else values.moment("--store-as-of", text)


def parse_source(
    time: str | None,
    name: str | None,
    lsn: str | None,
    before: str | None,
    lineage: str | None,
    *,
    accept_loss: bool,
    store_time: str | None,
    latest: bool = False,
) -> "Source":
    """Return what these options ask to restore into a cluster without data; without a target, the latest state."""
    from haop.restore.request import Source

    target = parse_target(time, name, lsn, before, latest=latest or {time, name, lsn, before} == {None})
    return Source(target=target, accept_loss=accept_loss, lineage=lineage, store_time=parse_store_time(store_time))
