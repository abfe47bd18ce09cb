"""follow, promote: keep a copy of the cluster on a second machine, and take the writes over there."""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import options
from haop.cli.options import DryRunOption, JsonOption, YesOption, confirm, confirm_in_person, open_cluster
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Iterable

    from haop.cluster import Cluster
    from haop.project.relation import Relation


def register(app: typer.Typer) -> None:
    app.command()(follow)
    app.command()(promote)


def follow(
    ctx: typer.Context,
    source: Annotated[
        str | None, typer.Argument(metavar="[URL]", help="The cluster's folder on the first machine, through ssh.")
    ] = None,
    port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="The port that the first machine opens; default: 5440.")
    ] = None,
    stop: Annotated[bool, typer.Option("--stop", help="End the relation; on either machine.")] = False,
    serve: Annotated[str | None, typer.Option(hidden=True)] = None,  # the first machine's part of the set-up
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Keep a copy of a Compose cluster on this second machine.

    It brings the configuration, the passwords, the CA and the image through ssh, and clones the data. From then on the
    copy streams through one TLS port that admits only this machine. No commit waits for it, and it is never promoted by
    itself: see haop promote. For an adopted application, run it in a copy of the application's folder.

    Without URL it makes a machine that has returned after a promotion the follower. Repeat it after an interruption,
    and after an upgrade of the first machine.

    \b
    Exit codes: 0 it follows, 1 failed partway, 2 refused, 3 it does not stream.

    \b
    Examples:
      haop follow ssh://ops@first/srv/shop
      haop follow              on the first machine, after haop promote on the second
      haop follow --stop
    """
    if stop and (source or port or dry_run):
        raise Refused("--stop takes no URL, --port or --dry-run", hint="omit them; it asks before it changes anything")
    if serve:
        _serve(ctx, serve)
    elif stop:
        _stop(open_cluster(ctx, changing="follow"), yes=yes, as_json=as_json)
    elif source:
        _set_up(ctx, source, port, dry_run=dry_run, yes=yes, as_json=as_json)
    else:
        _follow_again(ctx, port, dry_run=dry_run, yes=yes, as_json=as_json)


def promote(
    ctx: typer.Context,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Go on without the commits that only the other machine has.")
    ] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """On a follower: take the writes over from the other machine.

    If that machine answers, it stops, no commit is lost, and it becomes the follower. If it does not, haop shows what
    this machine has; it then needs --accept-loss, and asks whether the other machine is off, also with --yes. If the
    two cannot reach each other, both can take writes. Afterwards this is a whole cluster, with standby and backups.

    \b
    Exit codes: 0 done, 1 failed (repeat it), 2 refused, 3 done, but commits may be lost.

    \b
    Examples:
      haop promote
      haop promote --accept-loss   if the first machine is lost
    """
    from haop.cli.commands.cluster import show_started
    from haop.cli.output.console import Steps
    from haop.follow import promotion
    from haop.move.services import NEW_REPOSITORY_FINDINGS

    cluster = open_cluster(ctx, changing=None if dry_run else promotion.COMMAND)
    plan = promotion.plan(cluster, accept_loss=accept_loss)
    if dry_run:
        _print_plan("haop.promote/1", plan.lines or ("complete the promotion",), as_json=as_json)
        return
    _tell(plan.lines)
    if plan.needs_word:
        confirm_in_person(plan.question)
    elif plan.question:
        confirm(plan.question, assume=yes)
    cluster, assessment = promotion.run(cluster, plan, Steps())
    if cluster.project.spec.adopted_service and not as_json:
        typer.echo("this machine takes the writes; start the application in its folder: docker compose up --detach")
    show_started(cluster, assessment, as_json=as_json, tolerated=NEW_REPOSITORY_FINDINGS)


def drill(ctx: typer.Context, _yes: YesOption = False, as_json: JsonOption = False) -> None:
    """On a follower: promote a throwaway copy, and read all its rows.

    The copy has no network and no keys, and is deleted afterwards; the disk needs room for it. Neither cluster is
    changed. haop doctor shows on both machines when the drill has last passed.

    \b
    Exit codes: 0 passed, 2 refused, 3 the copy is not usable, 4 not run: the follower does not answer.

    \b
    Examples:
      haop drill follower
    """
    from dataclasses import asdict

    from haop.cli.output.console import OUT, Steps, print_json
    from haop.follow import drill as operation
    from haop.follow.findings import moment
    from haop.model.text import elapsed_seconds, seconds

    proof = operation.run(open_cluster(ctx, changing="drill follower", guarded=True), Steps())
    if as_json:
        print_json({"schema": "haop.drill-follower/1", "passed": not proof.problem, **asdict(proof)})
    elif proof.problem:
        OUT.print(f"failed: {proof.problem}\nhint: clone the follower again: haop rebuild NODE", soft_wrap=True)
    else:
        checked = "; pg_amcheck found no damage" if proof.is_checked else ""
        OUT.print(f"passed: the copy took writes {seconds(proof.promotion_seconds)} after its start")
        OUT.print(f"read {proof.rows} rows in {proof.tables} tables{checked}")
        if proof.last_commit:
            age = elapsed_seconds(proof.last_commit_age_seconds or 0)
            OUT.print(f"its last commit is of {moment(proof.last_commit)}, {age} before the drill")
    if proof.problem:
        raise typer.Exit(3)


def _set_up(ctx: typer.Context, url: str, port: int | None, *, dry_run: bool, yes: bool, as_json: bool) -> None:
    from haop.cli.commands.cluster import show
    from haop.cli.output.console import Steps
    from haop.follow import setup

    options.become_owner(options.folder(ctx).resolve())
    plan = setup.plan(url, options.folder(ctx), port, Steps())
    if dry_run:
        _print_plan("haop.follow/1", plan.lines, as_json=as_json)
        return
    _tell(plan.lines)
    if plan.deletes_data:
        confirm_in_person(f"Delete the data on this machine, and follow {plan.remote.host}?")
    else:
        confirm(f"Follow {plan.remote.host}?", assume=yes)
    ctx.find_root().obj = setup.write_project(plan, Steps()).root
    cluster = open_cluster(ctx, changing="follow")
    _keep_divergence(cluster)
    cluster, assessment = setup.run(cluster, plan, Steps())
    show(cluster, assessment, as_json=as_json)


def _follow_again(ctx: typer.Context, port: int | None, *, dry_run: bool, yes: bool, as_json: bool) -> None:
    from haop import project
    from haop.cli.commands.cluster import show
    from haop.cli.output.console import Steps
    from haop.cluster import Cluster
    from haop.follow import divergence, follower
    from haop.project.relation import Stage

    hint = "on the second machine, name the folder on the first one: haop follow ssh://ops@first/srv/shop"
    try:
        root = project.find(options.folder(ctx))
    except Refused as error:
        raise Refused("no first machine was named", hint=hint) from error
    own = _relation(project.load(root).root)
    if not own or own.stage.claims_writes:
        raise Refused("this cluster takes the writes" + (f"; {own.peer} is its follower" if own else ""), hint=hint)
    if own.stage is Stage.FOLLOWER and own.url:
        _set_up(ctx, own.url, port, dry_run=dry_run, yes=yes, as_json=as_json)
        return
    if own.stage is Stage.YIELDED or own.is_ended or port:
        hint = "haop status" if own.stage is Stage.YIELDED else f"name it: haop follow ssh://USER@{own.peer}/FOLDER"
        raise Refused(f"this cluster cannot follow {own.peer} as things are", hint=hint)
    lines = [
        f"this cluster follows {own.peer}, with one node; commits that only it has are discarded, their WAL is kept"
    ]
    if dry_run:
        _print_plan("haop.follow/1", lines, as_json=as_json)
        return
    cluster = open_cluster(ctx, changing="follow")
    if (primary := divergence.successor(cluster.project)) and divergence.is_other_database(cluster, primary.system):
        hint = f"clone it, with its image: haop follow ssh://USER@{own.peer}/FOLDER"
        raise Refused(f"{own.peer} has another database than this machine", hint=hint)
    if own.stage is Stage.SUPERSEDED:
        _keep_divergence(cluster)
        _tell(lines)
        confirm(f"Follow {own.peer}?", assume=yes)
    assessment = follower.turn_around(cluster, Steps())
    show(Cluster.of(project.load(root)), assessment, as_json=as_json, tolerated=("commits-lost",))


def _relation(root: Path) -> "Relation | None":
    from haop.project import records_of, relation

    return relation.read(records_of(root))


def _keep_divergence(cluster: "Cluster") -> None:
    from haop.cli.output.console import Steps
    from haop.follow import divergence, supervision

    if found := supervision.settle_superseded(cluster, Steps()):
        kept = f"; their WAL is in {found.kept}" if found.kept else ""
        _tell([f"this machine has {divergence.summary(found)} that the other one lacks{kept}"])


def _stop(cluster: "Cluster", *, yes: bool, as_json: bool) -> None:
    from haop.cli.output.console import OUT, Steps, print_json, warn
    from haop.follow import ending

    own, is_told = _relation(cluster.project.root), True
    if own:
        confirm(ending.question(own), assume=yes or own.is_ended)
        is_told = ending.end(cluster, Steps())
    if own and not is_told:
        warn(f"{own.peer} has not been told, and will report this machine as silent", "there: haop follow --stop")
    if as_json:
        print_json({"schema": "haop.follow/1", "done": True, "ended": bool(own), "other_machine_told": is_told})
    else:
        OUT.print(f"the relation with {own.peer} has ended" if own else "this cluster has no second machine")


def _serve(ctx: typer.Context, text: str) -> None:
    from dataclasses import asdict

    from haop.cli.output.console import Steps, print_line
    from haop.follow import offer

    try:
        request = dict(json.loads(text))
        is_admission = request.pop("ask") == "admit"
    except (KeyError, TypeError, ValueError) as error:
        raise Refused("--serve is for haop on the other machine", hint="haop follow ssh://USER@HOST/FOLDER") from error
    if is_admission:
        print_line(asdict(offer.admit(open_cluster(ctx, changing="follow"), Steps(), **request)))
    else:
        print_line(asdict(offer.describe(open_cluster(ctx))))


def _tell(lines: "Iterable[str]") -> None:
    """With -q too: the question makes no sense without the plan."""
    from haop.model.text import one_line

    for line in lines:
        typer.echo(f"  {one_line(line)}", err=True)


def _print_plan(schema: str, lines: "Iterable[str]", *, as_json: bool) -> None:
    from haop.cli.output.console import OUT, print_json

    if as_json:
        print_json({"schema": schema, "done": False, "plan": [*lines]})
    else:
        OUT.print("plan:", *(f"  {line}" for line in lines), sep="\n", soft_wrap=True)
