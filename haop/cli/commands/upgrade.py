"""upgrade: another version of PostgreSQL, and the way back."""

from typing import Annotated

import typer

from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, enter_project, open_cluster
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import Result, show
from haop.cli.policy import Policy, When
from haop.errors import Degraded


def register(app: typer.Typer) -> None:
    app.command()(upgrade)


def _major(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= len("99")) or not int(text):
        raise typer.BadParameter("expected a major version, such as 18; for a minor one, omit --to")
    return int(text)


@Policy(
    also_on=(),
    lock="etcd may be down",
    destroys=When(unless=("check",)),  # without options it may resume a major upgrade
    in_copied_folder="runs",
    traits=(),
)
@listed(Task.MAINTAIN, 4)
def upgrade(
    ctx: typer.Context,
    to: Annotated[int | None, typer.Option(metavar="VERSION", parser=_major, help="The new major version.")] = None,
    check: Annotated[bool, typer.Option("--check", help="Only rehearse, and print the plan.")] = False,
    by_dump: Annotated[bool, typer.Option("--by-dump", help="Use pg_dumpall where pg_upgrade cannot do it.")] = False,
    ctype: Annotated[
        str | None, typer.Option(metavar="LOCALE", help="With --by-dump: the LC_CTYPE of databases that have C.")
    ] = None,
    image: Annotated[str | None, typer.Option(help="The new image, if it is not the official one.")] = None,
    bindir: Annotated[str | None, typer.Option(metavar="DIR", help="The new binaries, for local processes.")] = None,
    back: Annotated[bool, typer.Option("--back", help="Return to the old version, without the newer writes.")] = False,
    finish: Annotated[bool, typer.Option("--finish", help="Delete the data of the other version.")] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Change the version of PostgreSQL, after a rehearsal on a clone.

    The rehearsal says what would fail, and how long writes will stop. The old data are kept as the way back, until
    --finish. After an interruption, repeat the command, or use --back.

    Without --to: pull the image, or take the installed binaries, and restart one node after the other. Indexes that
    the new binaries sort differently are named first, and rebuilt. With --by-dump and without --to, dump and restore
    the cluster into its own version: for another C library, or with --ctype for a locale that knows Unicode.

    \b
    Exit codes: 0 done, 1 failed (the message says which version runs), 2 refused, 3 done, but the application cannot
    write, 4 no primary.

    \b
    Examples:
      haop upgrade --check
      haop upgrade --to 18 --check
      haop upgrade --to 18
      haop upgrade --finish
      haop upgrade --by-dump --ctype C.UTF-8
    """
    from haop.cli.output.status import status
    from haop.upgrade import request

    wanted = request.Request(
        to=to, check=check, by_dump=by_dump, ctype=ctype, image=image, bindir=bindir, back=back, finish=finish
    )
    cluster, terminal = (
        open_cluster(ctx, changing="upgrade", reads=_reads(ctx, is_ending=back or finish)),
        Terminal(yes),
    )
    try:
        outcome = request.run(cluster, wanted, terminal, terminal)
    except KeyboardInterrupt:
        if (to or by_dump) and not check:
            terminal.announce(request.state_after_interruption(cluster))
        raise
    for warning in outcome.warnings:
        terminal.warn(warning)
    cluster, assessment = outcome.state or (cluster, None)
    text = [outcome.text, status(cluster.project.spec, assessment)] if assessment else [outcome.text]
    # The exit code is that of the upgrade, not that of the cluster's health.
    if assessment and assessment.refused_writes:
        refused = assessment.refused_writes[0]
        show(Result(text), as_json)
        raise Degraded(f"{outcome.text}, but {refused.message}", hint=refused.hint)
    show(Result(text, {"schema": "haop.upgrade/1", **outcome.document}), as_json)


def _reads(ctx: typer.Context, *, is_ending: bool) -> Reads:
    from haop.core.project import load
    from haop.upgrade.configuration import needs_folder

    return Reads.FOLDER_IF_VALID if needs_folder(load(enter_project(ctx)), is_ending=is_ending) else Reads.APPLIED
