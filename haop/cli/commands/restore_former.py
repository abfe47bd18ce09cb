"""The former spelling of all restores: options of `haop restore` itself. It works as released, and is in no help."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from haop.cli.commands.restore_options import (
    TARGETS,
    given_options,
    has_target,
    listing_command,
    parse_commits,
    parse_source,
    parse_target,
)
from haop.cli.dialogue import Terminal
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.backup.choice import Target
    from haop.restore.request import MachineRequest, Request

_OF_TABLES = {"table", "schema", "database", "username"}
_NOT_WHOLE = {"undo", *_OF_TABLES, "path", "source", "production"}
_OF_UNDO = {"undo", "with_other_commits", "table", "database", "dry_run", "yes"}
_OF_FROM = ("backup", "no_files", "line", "store_as_of", "image", "postgres")


def request(parameters: Mapping[str, Any]) -> "Request":
    """Return the request that these parameters of `haop restore` make.

    Raises:
        Refused: they mix kinds of restores, or a value cannot be read.
    """
    from haop.backup.identifiers import parse_table_name
    from haop.restore import request as requests

    given, common = given_options(parameters), {"dry_run": parameters["dry_run"], "is_former_spelling": True}
    _require_fitting(given)
    tables, database = [*(parameters["table"] or ())], parameters["database"]
    if "undo" in given:
        return requests.UndoRequest(
            tables=[*map(parse_table_name, tables)],
            commits=parse_commits(parameters["undo"]),
            database=database,
            with_other_commits=parameters["with_other_commits"],
            applies=False,
            **common,
        )
    if "source" in given:
        return _machine(parameters)
    if "production" in given:
        return requests.ProductionRequest(**common)
    if "path" in given:
        if not has_target(parameters):
            raise Refused("--path needs a target", hint="add --to-time TIME, --to-name NAME or --latest")
        return requests.FileRequest(path=parameters["path"], target=_target(parameters), **common)
    if not given & _OF_TABLES:
        source = requests.Source(target=_target(parameters), accept_loss=parameters["accept_loss"])
        return requests.ClusterRequest(source=source, keeps_sequences=parameters["keep_sequences"], **common)
    asks = tables and not (has_target(parameters) or parameters["yes"]) and Terminal().can_answer
    return requests.TableRequest(
        tables=tables,
        schemas=[*(parameters["schema"] or ())],
        database=database,
        role=parameters["username"],
        target=None if asks else _target(parameters),
        accept_loss=parameters["accept_loss"],
        applies=False,
        **common,
    )


def _target(parameters: Mapping[str, Any]) -> "Target":
    time, name, lsn, before = (parameters[each] for each in TARGETS)
    listing = listing_command(parameters["table"] or (), parameters["database"])
    return parse_target(time, name, lsn, before, latest=parameters["latest"], listing=listing)


def _machine(parameters: Mapping[str, Any]) -> "MachineRequest":
    from haop.restore.request import MachineRequest

    return MachineRequest(
        store=parameters["source"],
        source=parse_source(parameters),
        is_production=parameters["production"],
        with_files=not parameters["no_files"],
        backup=parameters["backup"],
        postgres=parameters["postgres"],
        image=parameters["image"],
        dry_run=parameters["dry_run"],
        is_former_spelling=True,
    )


def _require_fitting(given: set[str]) -> None:
    """Refuse options that belong to different kinds of restores."""
    if "keep_sequences" in given and given & _NOT_WHOLE:
        hint = "leave it out: only a restore of the whole cluster, while it runs, can read its sequences"
        raise Refused("--keep-sequences is no option of this restore", hint=hint)
    if "undo" in given and given - _OF_UNDO:
        hint = "beside it, give only --table, --database, --with-other-commits or --dry-run"
        raise Refused("--undo needs no target, and takes no option of another restore", hint=hint)
    for main, option, names in (("undo", "--undo", ("with_other_commits",)), ("source", "--from", _OF_FROM)):
        if main not in given and (stray := [name.replace("_", "-") for name in names if name in given]):
            raise Refused(f"--{stray[0]} is an option of {option}", hint=f"leave it out, or add {option}")
    if "path" in given and given & {*_OF_TABLES, "production", "accept_loss", "source"}:
        raise Refused("--path takes only a target, such as --latest", hint="leave out the other options")
    if "source" in given and given & _OF_TABLES:
        raise Refused("--from restores the whole project", hint="restore single tables afterwards, without --from")
    if "production" in given and "source" not in given and given - {"production", "yes"}:
        raise Refused("without --from, --production only ends a rehearsal", hint="give no other option with it")
