"""salvage: the WAL that a rewind or a rebuild discarded, and that no other node has."""

from typing import Annotated

import typer

from haop.cli import values
from haop.cli.dialogue import Terminal
from haop.cli.help import HabitGroup, Task, listed
from haop.cli.opening import load_project, open_cluster
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import HaopError, Refused

app = typer.Typer(
    no_args_is_help=True,
    rich_markup_mode=None,
    help="List or delete WAL that a rewind or a rebuild discarded.\n\nIt is kept in .haop/salvage/.",
    epilog="\b\nExamples:\n  haop salvage list\n  haop salvage remove --older 90d\n",
)


def register(root: typer.Typer) -> None:
    root.add_typer(app, name="salvage", cls=HabitGroup)


@app.callback()
@listed(Task.FAILURE, 5)
def group() -> None:
    """List or delete WAL that a rewind or a rebuild discarded."""


@app.command("list")
@Policy(also_on=("follower",), lock=None, destroys=False, in_copied_folder="runs", traits=())
def list_kept(ctx: typer.Context, as_json: JsonOption = False) -> None:
    """List the kept WAL, oldest first: its node, range, size and age.

    It can contain acknowledged writes that no node has any more, so haop never deletes it automatically. meta.json in
    each folder explains how to read it. haop doctor reports when the total exceeds 1 GB.

    \b
    Examples:
      haop salvage list
      haop salvage list --json | jq '.kept[] | select(.node == "db1").name'
    """
    from haop.cli.output.salvage import listed
    from haop.core.cluster import Cluster
    from haop.core.operations import salvage

    project = load_project(ctx)
    try:
        if project.spec.hosts and (fetched := Cluster.of(project).replication.save_discarded_wal()):  # no guard does it
            Terminal().remark(fetched)
    except HaopError as error:
        Terminal().warn(f"WAL on the hosts is not listed: {error.message}", error.hint)
    show(listed(salvage.list_folders(project), salvage.size(project)), as_json)


@app.command()
@Policy(also_on=("follower",), lock="needs etcd", destroys=True, in_copied_folder="runs", traits=())
def remove(
    ctx: typer.Context,
    names: Annotated[
        list[str] | None, typer.Argument(metavar="NAME...", help="Name as shown by haop salvage list.")
    ] = None,
    older: Annotated[str | None, typer.Option(metavar="90d", help="Everything older than this: 12h, 90d, 6mo.")] = None,
    yes: YesOption = False,
) -> None:
    """Delete kept WAL permanently. Asks first.

    \b
    Exit codes: 0 removed, 2 refused (no such name; not confirmed).

    \b
    Examples:
      haop salvage remove db1-1-0_3000148-0_3012A60-20261124T081500Z
      haop salvage remove --older 90d --yes
    """
    from haop.cli.output.salvage import description, removed
    from haop.core.operations import salvage
    from haop.model.values import minutes_or_months

    if count := minutes_or_months(older or ""):
        raise Refused(f"--older {older} can mean minutes or months", hint=f"write {count}min or {count}mo")
    project = open_cluster(ctx, changing="salvage remove").project
    if bool(names) == bool(older):
        raise Refused("give either names or --older", hint="haop salvage list")
    if older:
        before = values.moment("--older", older, ages=True)
        kept = tuple(wal for wal in salvage.list_folders(project) if wal.kept_at < before)
    else:
        kept = salvage.select_folders(project, names or [])
    if kept:
        descriptions = "".join(f"\n{description(wal)}" for wal in kept)
        Terminal(yes).confirm(f"Delete permanently:{descriptions}\nContinue?")
        salvage.remove(project, kept)
    show(removed(kept, salvage.size(project)))
