"""copy: a new project from the backups."""

from pathlib import Path
from typing import Annotated

import typer

from haop.cli import targets
from haop.cli.options import JsonOption, YesOption, folder, open_cluster
from haop.cli.targets import AcceptLossOption, LineOption, LsnOption, NameOption, TimeOption

_OFFSITE = "Read the offsite store; default: the repository, if it is on this machine."


def copy(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="FOLDER", help="Of the new project; empty or missing.")],
    name: Annotated[str | None, typer.Option("--name", help="Of the new cluster; default: that of the folder.")] = None,
    first_port: Annotated[
        int | None, typer.Option("--first-port", min=1, max=65535, help="Of its first node; default: a free one.")
    ] = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    offsite: Annotated[bool, typer.Option("--offsite", help=_OFFSITE)] = False,
    line: LineOption = None,
    accept_loss: AcceptLossOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Start a copy from the backups, for staging or to rehearse a disaster.

    The copy is a new project on this machine, with its own name, ports and passwords, and the data of the latest state
    or of a target. It has no backups, no offsite store and no notifications. This cluster need not run.

    \b
    Exit codes: 0 done, 1 failed, 2 refused, 3 done, but the status of the copy has warnings.

    \b
    Examples:
      haop copy ../staging
      haop copy ../rehearsal --offsite --to-time "2026-01-31 12:00"
    """
    from haop.backup import copy as operation
    from haop.cli.cluster import show_started
    from haop.cli.steps import Steps
    from haop.operations.init import InitOptions
    from haop.operations.up import up
    from haop.project import guard_hold, locks

    request = targets.request(to_time, to_name, to_lsn, line, accept_loss=accept_loss, yes=yes)
    where, wishes = folder(ctx) / directory, InitOptions(name=name, first_port=first_port)
    cluster, recovery = operation.create(open_cluster(ctx), where, wishes, request, Steps(), offsite=offsite)
    with locks.held(cluster.project, "copy"), guard_hold.hold(cluster.project, "copy"):
        assessment = up(cluster, Steps(), lambda _: True)
    targets.print_result(recovery, as_json=as_json)
    if not as_json:
        from haop.cli.console import OUT

        OUT.print(
            f"the copy is in {cluster.project.root}; to delete its data, there: haop down --volumes", soft_wrap=True
        )
    show_started(cluster, assessment, as_json=as_json)
