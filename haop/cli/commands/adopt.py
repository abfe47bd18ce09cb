"""adopt: turn a running PostgreSQL container into a cluster."""

import sys
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Annotated, Any

import typer

from haop.cli.commands import adopted_data, protection_options
from haop.cli.commands.protection_options import BackupOption
from haop.cli.options import DryRunOption, JsonOption, YesOption, become_owner, confirm, folder, open_cluster
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.adoption.record import Adoption, Record

_NODES = 2


def register(app: typer.Typer) -> None:
    app.command()(adopt)


def adopt(
    ctx: typer.Context,
    container: Annotated[
        str | None, typer.Argument(metavar="CONTAINER", help="Compose service, container or volume.")
    ] = None,
    directory: Annotated[Path | None, typer.Argument(metavar="[DIR]", help="Project folder; default: NAME-ha.")] = None,
    name: Annotated[str | None, typer.Option(help="Name of the cluster; default: the folder's name.")] = None,
    nodes: Annotated[int, typer.Option(min=2, max=9, help="Number of nodes.")] = _NODES,
    first_port: Annotated[
        int | None, typer.Option(min=1024, max=65500, help="Port of db1; default: a free one, or with DIR the old one.")
    ] = None,
    database: Annotated[
        str | None, typer.Option(help="Application database; default: POSTGRES_DB, or the only one.")
    ] = None,
    passfile: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Passwords that haop cannot find: lines *:*:*:ROLE:PASSWORD.")
    ] = None,
    postgres: Annotated[
        int | None, typer.Option(min=1, help="For 14 and older: the cluster's major version; default: as haop init.")
    ] = None,
    image: Annotated[
        str | None, typer.Option(help="For 14 and older: the cluster's image; default: the official one.")
    ] = None,
    backup: BackupOption = None,
    stop_with_stack: Annotated[
        bool | None,
        typer.Option(help="Stop and start the nodes with the service; a terminal asks, with --yes the default is no."),
    ] = None,
    use_files: Annotated[
        bool, typer.Option("--use-files", help="Go on from files that you put into the volume.")
    ] = False,
    discard_files: Annotated[bool, typer.Option("--discard-files", help="Delete such files instead.")] = False,
    afresh: Annotated[bool, typer.Option("--afresh", help="Delete all data: start with an empty database.")] = False,
    undo: Annotated[bool, typer.Option("--undo", help="Give back the single container.")] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Turn a running postgres container into a cluster.

    In the folder of a Compose project, name its database service. That service becomes the endpoint of the cluster,
    through an override file, so the application needs no change. With DIR, or the name of a container, the old
    container is stopped and kept, and applications need a new address.

    The volume becomes that of db1: no data are copied or deleted. Shows the plan and asks first. Before anything stops,
    it tries a throwaway node; if the application's role cannot connect after the switch, it undoes the adoption. If it
    is interrupted, run the same command again to continue. If the container cannot be adopted, haop lists every reason
    and exits with code 2. On a terminal, and without --yes, it also asks for a folder for backups, for an address for
    alerts, and whether the nodes shall stop with your stack.

    PostgreSQL 9.6 to 14 is copied into a newer version, by a dump. haop rehearses that first, also with --dry-run, and
    says how long the database will be unavailable. The old volume is only read; --undo returns to it, without the
    writes since. From 15 on, --undo keeps all data.

    \b
    Examples:
      haop adopt db --dry-run
      haop adopt db --backup /mnt/backups/shop
      haop adopt db --nodes 3
      haop adopt db --postgres 17
      haop adopt shop-db-1 ha --yes --json
      haop adopt db --yes --stop-with-stack
      haop adopt --use-files
      haop adopt --undo
    """
    actions = {"--undo": undo, "--use-files": use_files, "--discard-files": discard_files, "--afresh": afresh}
    if chosen := [action for action, is_given in actions.items() if is_given]:
        settings = (directory, name, first_port, database, passfile, postgres, image, backup, stop_with_stack)
        _require_alone(chosen, has_settings=nodes != _NODES or any(each is not None for each in settings))
        _require_project(ctx, "nothing to undo: " if undo else "")
        if undo:
            _undo(ctx, container, dry_run=dry_run, yes=yes, as_json=as_json)
        else:
            adopted_data.run(ctx, chosen[0], container, dry_run=dry_run, yes=yes, as_json=as_json)
        return
    if not container:
        raise Refused("name the Compose service or the container", hint="for example: haop adopt db")
    from haop.adoption import adopt as operation
    from haop.adoption import plan as planning
    from haop.adoption.record import Adoption
    from haop.cli.output.console import ERR, OUT, Steps, print_json, warn

    become_owner((folder(ctx) / (directory or "")).resolve())
    may_ask = not (yes or dry_run or as_json)
    passwords = planning.read_passfile(passfile) if passfile else ()
    options = planning.AdoptOptions(
        name=name,
        nodes=nodes,
        first_port=first_port,
        database=database,
        postgres=postgres,
        image=image,
        passwords=passwords,
        stop_with_stack=stop_with_stack,
        ask_to_stop_with_stack=lambda: may_ask and _ask_to_stop_with_stack(),
    )
    root, plan = planning.plan(container, folder(ctx), directory, options, Steps())
    if isinstance(plan, Adoption):
        protection = protection_options.choose(backup, folder(ctx), root, may_ask=may_ask)
        plan = planning.with_protection(plan, protection)
    if not as_json:
        for line in _plan_lines(plan) if isinstance(plan, Adoption) else _resume_lines(plan):
            OUT.print(line, soft_wrap=True)
    finished = not isinstance(plan, Adoption) and operation.is_complete(plan)
    if not (dry_run or finished):
        edit = f", append to {Path(plan.override.file).name}," if plan.override and plan.override.copy else ""
        question = (
            f"Stop {_name(plan)}{edit} and {'copy' if plan.dump else 'use'} its data for db1 of the cluster in {root}?"
        )
        if not isinstance(plan, Adoption) and plan.done and plan.override:
            question = f"haop's lines are missing in {plan.override.file}. Write them again?"
            if plan.dump:
                warn(f"what was written without them is in {plan.taken.volume}, and not in the cluster", None)
        confirm(question, assume=yes)
        try:
            assessment = operation.execute(root, plan, Steps(), passwords)
        except KeyboardInterrupt:
            back = "haop adopt --undo" if plan.override else f"haop -C {quote(str(root))} adopt --undo"
            ERR.print(f"\nto go on, run the same command again; to remove what it has made: {back}", soft_wrap=True)
            raise
        adopted_data.report(assessment, "the data are in the cluster", "; to go back: haop adopt --undo")
        finished = True
        start = "" if plan.override else f"cd {quote(str(root))} && "
        ERR.print(f"adopted; next: {start}haop status, then haop drill failover", soft_wrap=True)
    if as_json:
        print_json(_document(root, plan, done=finished))


def _require_alone(actions: list[str], *, has_settings: bool) -> None:
    if len(actions) > 1:
        raise Refused(f"{' and '.join(actions)} exclude each other", hint="choose one")
    if has_settings:
        hint = f"in the project's folder: haop adopt {actions[0]}"
        raise Refused(f"{actions[0]} takes no folder and no settings", hint=hint)


def _require_project(ctx: typer.Context, prefix: str) -> None:
    from haop import project

    try:
        project.find(folder(ctx))
    except Refused as error:
        raise Refused(f"{prefix}no adopted cluster in {folder(ctx).resolve()}") from error


def _ask_to_stop_with_stack() -> bool:
    question = "Shall the database stop and start with your stack, so that a copy of its stopped volume stays safe?"
    return sys.stdin.isatty() and sys.stderr.isatty() and typer.confirm(question, default=True, err=True)


def _undo(ctx: typer.Context, container: str | None, *, dry_run: bool, yes: bool, as_json: bool) -> None:
    from haop.adoption import undo
    from haop.cli.output.console import ERR, OUT, Steps, print_json

    cluster = open_cluster(ctx, changing=None if dry_run else "adopt --undo")
    record, root, spec = undo.plan(cluster), cluster.project.root, cluster.project.spec
    if container:
        record.require_named(container)
    start = f"start {record.container}"
    if record.override:
        start = f"remove haop's lines from {Path(record.override.file).name}, start {record.override.service} as before"
    lost, roles = undo.lost_writes(cluster, record), "" if record.dump else "drop haop's roles, "
    deleted = [
        *(node.name for node in spec.nodes if not node.volume),
        *(name for name, sidecar in spec.sidecars.items() if sidecar.keeps_data),
    ]
    steps = (
        "make db1 the primary, stop the cluster",
        *([] if record.dump else [f"move the data back within {record.taken.volume}"]),
        start,
        f"once it answers, {roles}delete the cluster's other volumes: {', '.join(deleted)}"
        + ("; no more backups are taken" if "backup" in spec.sidecars else ""),
        f"rename the folder {root.name}",
    )
    if not as_json:
        for line in ("steps:", *(f"  {number}. {step}" for number, step in enumerate(steps, 1)), ""):
            OUT.print(line, soft_wrap=True)
        if lost:
            OUT.print(f"{record.container} will not have {lost}", soft_wrap=True)
            OUT.print(f"the cluster's data stay in the volume {spec.adopted.get('db1', 'of db1')}\n", soft_wrap=True)
    if not dry_run:
        losing = ", and lose these writes" if lost else ""
        confirm(f"Replace the cluster '{spec.name}' by the single container {record.container}{losing}?", assume=yes)
        root = undo.execute(cluster, record, Steps(), lost)
        ERR.print(f"{record.container} runs alone again; the cluster's files are in {root}", soft_wrap=True)
    if as_json:
        print_json(
            {
                "schema": "haop.adopt.undo/1",
                "container": record.container,
                "folder": str(root),
                "done": not dry_run,
                "lost": lost,
            }
        )


def _name(plan: "Adoption | Record") -> str:
    return plan.container if isinstance(plan.container, str) else plan.container.name


def _plan_lines(plan: "Adoption") -> list[str]:
    """The plan as text."""
    from haop.adoption.rules import PLAIN_DEFAULTS, shown_settings
    from haop.model.config.spec import node_image
    from haop.model.text import elapsed_seconds

    old, spec, taken, override = plan.container, plan.spec, plan.taken, plan.override
    storage = f"{'folder' if taken.volume.startswith('/') else 'volume'} {taken.volume}"
    move = "its files move into" if taken.before == "." else f"its folder {taken.before} is renamed to"
    outage, data = "some seconds", f"reuse {storage} for db1 ({move} {taken.after}; nothing is copied)"
    if plan.dump:
        outage = f"about {elapsed_seconds(plan.dump.outage_seconds)}, as rehearsed"
        data = f"restore a dump into the new volume {spec.adopted['db1']}, compare the rows; {storage} is only read"
    accounts = ", ".join(account.name for account in plan.accounts)
    nodes = ", ".join(f"{node.name} on 127.0.0.1:{node.port}" for node in spec.nodes)
    lines = [
        f"{old.name}: PostgreSQL {old.version}, image {old.image}, {storage}",
        f"cluster '{spec.name}': {nodes}; database {spec.database}, owner {spec.owner}",
        *([f"the rehearsal passed: it gets PostgreSQL {spec.postgres}, image {node_image(spec)}"] if plan.dump else []),
        "",
        "steps:",
        "  1. create images and containers, rehearse with a throwaway node, create haop's roles"
        + (f"; set the passwords of .env for: {accounts}" if accounts else ""),
        f"  2. stop {old.name}: the database is unavailable for {outage}"
        + ("" if override else f"; {_restart_policy(old.restart)}the container is kept"),
        f"  3. {data}",
        "  4. start db1"
        + (f"; the service {override.service} becomes an endpoint that leads to it" if override else "")
        + f"; connect as {spec.owner}, and undo the adoption if that fails" * bool(override or not plan.dump),
        f"  5. clone {', '.join(node.name for node in spec.nodes[1:])}, verify",
    ]
    if override:
        file = Path(override.file).name
        how = f"new file {file}" if not override.copy else f"appended to {file} (a copy stays in {override.copy})"
        lines += ["", f"{how}:", *(f"  + {line}" for line in override.text.splitlines())]
    if own := [f"{key} = {value}" for key, value in shown_settings(spec).items() if PLAIN_DEFAULTS.get(key) != value]:
        carried = ", ".join(own)
        lines += ["", f"settings kept: {carried}"]
    if plan.remarks:
        lines += ["", "notes:"]
        lines += [f"  - {r.code}: {r.message}" + (f"\n      {r.hint}" if r.hint else "") for r in plan.remarks]
    return [*lines, "", _way_back(plan), ""]


def _way_back(plan: "Adoption | Record") -> str:
    return f"to undo it, {'without the' if plan.dump else 'with all'} data written since: haop adopt --undo"


def _restart_policy(before: str) -> str:
    return "" if before == "no" else f"set its restart policy to no (now {before}); "


def _resume_lines(plan: "Record") -> list[str]:
    state = "is already adopted" if plan.done else "is partly adopted: an earlier run was interrupted"
    return [f"{plan.container} {state}", _way_back(plan), ""]


def _document(root: Path, plan: "Adoption | Record", *, done: bool) -> dict[str, Any]:
    """The plan as JSON, without secrets."""
    from dataclasses import asdict

    from haop.adoption.record import Adoption
    from haop.adoption.rules import shown_settings

    document: dict[str, Any] = {
        "schema": "haop.adopt/1",
        "container": _name(plan),
        "folder": str(root),
        "done": done,
        "volume": asdict(plan.taken),
        "undo": plan.undo,
        "override": {"file": plan.override.file, "copy": plan.override.copy, "text": plan.override.text}
        if plan.override
        else None,
        "dump": {"from": plan.dump.version, "outage_seconds": plan.dump.outage_seconds} if plan.dump else None,
    }
    if isinstance(plan, Adoption):
        spec = plan.spec
        document |= {
            "image": plan.container.image,
            "postgres": spec.postgres,
            "cluster": spec.name,
            "database": spec.database,
            "owner": spec.owner,
            "nodes": [{"name": node.name, "port": node.port} for node in spec.nodes],
            "stop_with_stack": spec.stops_with_stack,
            "parameters": shown_settings(spec),
            "passwords": [account.name for account in plan.accounts],
            "remarks": [asdict(remark) for remark in plan.remarks],
        }
    return document
