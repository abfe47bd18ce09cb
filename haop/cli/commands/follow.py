"""follow, promote: keep a standby of the cluster on a second machine, and take the writes over there."""

import json
import shlex
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import options
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import DryRunOption, JsonOption, YesOption
from haop.cli.output import Result, show, show_stream
from haop.cli.policy import Policy, When
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.core.cluster import Cluster


def register(app: typer.Typer) -> None:
    app.command()(follow)
    app.command()(promote)


@Policy(
    also_on=("follower",),
    lock="needs etcd",
    destroys=When(unless=("dry_run", "serve")),
    in_copied_folder="runs",
    traits=(),
)
@listed(Task.STEPS, 3)
def follow(
    ctx: typer.Context,
    source: Annotated[
        str | None, typer.Argument(metavar="[URL]", help="The cluster's folder on the first machine, through ssh.")
    ] = None,
    port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="The port that the first machine opens; default: 5440.")
    ] = None,
    files: Annotated[
        bool | None,
        typer.Option("--files/--no-files", help="Copy an adopted application's files and images, too; default: yes."),
    ] = None,
    exclude: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Leave a volume or path out of that copy; repeatable.")
    ] = None,
    stop: Annotated[
        bool, typer.Option("--stop", help="End the pairing of the two machines; on either machine.")
    ] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Do not read the source's tables before a clone replaces data here.")
    ] = False,
    serve: Annotated[str | None, typer.Option(hidden=True)] = None,  # the first machine's part of the set-up
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Run a standby of a Compose cluster on this second machine.

    Run the command in an empty folder. It fetches the configuration, the passwords, the CA and the image through ssh,
    and clones the data. From then on the standby streams through one TLS port that admits only this machine. No commit
    waits for the standby, and only haop promote promotes it. The follower also keeps a copy of an adopted
    application's files and images, and gets new ones by itself. --no-files declines that, also for each repeat.

    Without URL, a machine that has returned after a promotion becomes the follower. Repeat the command after an
    interruption, and after an upgrade of the first machine.

    \b
    Exit codes: 0 it follows, 1 failed partway, 2 refused, 3 it does not stream.

    \b
    Examples:
      haop follow ssh://ops@first/srv/shop
      haop follow              on the first machine, after haop promote on the second
      haop follow --no-files   end the copy of the application's files
      haop follow --stop
    """
    if stop and (source or port or dry_run):
        raise Refused("--stop takes no URL, --port or --dry-run", hint="omit them; it asks before it changes anything")
    changes_files = files is not None or bool(exclude)
    if stop and changes_files:
        raise Refused("--stop takes no --files, --no-files or --exclude", hint="omit them; it ends that copy, too")
    if serve:
        _serve(ctx, serve)
        return
    from haop.cli.output import follow as follow_output
    from haop.diagnostics.check import source_damage
    from haop.steps.follow import request, setup
    from haop.steps.follow.application.setup import SyncOptions

    def open_locked(root: Path) -> Cluster:
        ctx.find_root().obj = root
        return open_cluster(ctx, changing="follow", reads=Reads.FOLDER_IF_VALID)

    def ask(question: str) -> bool:
        """Return whether the operator agrees to the file sync. Only a person's answer can decline it."""
        return dry_run or not terminal.can_answer or terminal.agrees(question)

    terminal, sync_options = Terminal(yes), SyncOptions(files=files, exclude=tuple(exclude or ()), ask=ask)
    if stop:
        show(follow_output.ended(*request.stop(open_cluster(ctx, changing="follow"), terminal)), as_json)
        return
    origin = source or request.resolve_source(options.folder(ctx), port, changes_files=changes_files)
    if isinstance(origin, str):
        options.become_owner(options.folder(ctx).resolve())
    plan = setup.plan(origin, options.folder(ctx), port, sync_options, terminal) if isinstance(origin, str) else origin
    if dry_run:
        show(follow_output.planned("haop.follow/1", request.plan_lines(plan)), as_json)
        return
    command = f"haop follow {shlex.quote(source)}" if source else "haop follow"
    check_source = source_damage.check_for(command, terminal, accept_loss=accept_loss)
    cluster, assessment = request.run(plan, open_locked, terminal, check_source)
    tolerated = ("commits-lost",) if isinstance(plan, request.RejoinPlan) else ()
    show(follow_output.followed(cluster, assessment, tolerated=tolerated), as_json)


@Policy(also_on=("follower",), lock="needs etcd", destroys=False, in_copied_folder="runs", traits=())
@listed(Task.FAILURE, 4)
def promote(
    ctx: typer.Context,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Go on without the commits that only the other machine has.")
    ] = False,
    start_application: Annotated[
        bool | None,
        typer.Option(help="Stop the adopted application there, and start it here; default: yes."),
    ] = None,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """On a follower: take the writes over from the other machine.

    If that machine answers, it stops, no commit is lost, and it becomes the follower. If it does not, haop shows what
    this machine has; it then needs --accept-loss, and asks whether the other machine is off, also with --yes. If the
    two cannot reach each other, both can take writes. The application is served first; standby and backups follow.
    More: haop explain hand-over, and haop explain promotion.

    \b
    Exit codes: 0 done, 1 failed (repeat it), 2 refused, 3 done, but commits may be lost, or an image is stale.

    \b
    Examples:
      haop promote
      haop promote --accept-loss   if the first machine is lost
    """
    from haop.cli.output import follow as follow_output
    from haop.steps.follow import promotion, promotion_plan

    cluster, terminal = open_cluster(ctx, changing=None if dry_run else promotion.COMMAND), Terminal(yes)
    plan = promotion_plan.plan(cluster, accept_loss=accept_loss)
    plan = promotion_plan.with_application(cluster.project, plan, start=start_application)
    if dry_run:
        show(follow_output.planned("haop.promote/1", plan.lines), as_json)
        return
    terminal.tell(plan.lines)
    if plan.must_confirm_peer_off:
        terminal.confirm_in_person(plan.question)
    elif plan.question:
        terminal.confirm(plan.question)
    if plan.must_confirm_peer_off:
        promotion_plan.require_still_silent(cluster)
    done = promotion.run(cluster, plan, terminal)
    result = follow_output.promoted(done.cluster, done.assessment, plan, done.command)
    if done.failure:
        show(Result(result.text), as_json)
        raise done.failure
    show(result, as_json)


@Policy(also_on=("follower",), lock="needs etcd", destroys=False, in_copied_folder="runs", traits=())
def drill(ctx: typer.Context, _yes: YesOption = False, as_json: JsonOption = False) -> None:
    """On a follower: promote a throwaway copy, and read all its rows.

    The copy has no network and no keys, and is deleted afterwards; the disk needs room for it. Neither cluster is
    changed. haop doctor shows on both machines when the drill has last passed.

    For an adopted application it also checks, without starting it, that its Compose files, mounts, copied files and the
    images that the source runs are here, and that the database accepts its password. After haop follow --no-files
    these are only warnings.

    \b
    Exit codes: 0 passed, 2 refused, 3 the copy or the application is not usable, 4 the follower does not answer.

    \b
    Examples:
      haop drill follower
    """
    from haop.cli.output.follow import drilled
    from haop.steps.follow.drill import run

    show(drilled(run(open_cluster(ctx, changing="drill follower"), Terminal())), as_json)


def _serve(ctx: typer.Context, text: str) -> None:
    from haop.steps.follow import offer

    try:
        request = dict(json.loads(text))
        asked = request.pop("ask")
    except (KeyError, TypeError, ValueError) as error:
        raise Refused("--serve is for haop on the other machine", hint="haop follow ssh://USER@HOST/FOLDER") from error
    cluster = open_cluster(ctx, changing="follow" if asked == "admit" else None)
    if asked == "admit":
        answer = asdict(offer.admit(cluster, Terminal(), **request))
    elif asked == "measure":
        answer = {name: asdict(size) for name, size in offer.measure(cluster, **request).items()}
    else:
        answer = asdict(offer.describe(cluster))
    show_stream([answer], as_json=True, text=print, document=dict)  # the other machine reads one line
