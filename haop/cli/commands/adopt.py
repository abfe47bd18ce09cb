"""adopt: turn a running PostgreSQL container into a cluster."""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.commands import protection_options
from haop.cli.commands.adopt_undo import undo_adoption
from haop.cli.commands.protection_options import BackupOption, ExcludeOption, FilesOption, NoBackupOption, OffsiteOption
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import DryRunOption, JsonOption, YesOption, become_owner, folder
from haop.cli.output import Result, show
from haop.cli.policy import Policy, When
from haop.errors import Degraded, Refused
from haop.model.hint import Hint, with_folder

if TYPE_CHECKING:
    from haop.application.adoption_record import AdoptionRecord
    from haop.cli.commands.offsite_option import OffsiteSetup
    from haop.steps.adoption.facts import AdoptionPlan
    from haop.steps.adoption.late_options import LateOptions
    from haop.steps.adoption.options import AdoptOptions
    from haop.steps.adoption.repair import RepairPlan

_NODES = 2


def register(app: typer.Typer) -> None:
    app.command()(adopt)


@Policy(
    also_on=("protected container",),
    lock="needs etcd",
    destroys=When(given=("afresh", "undo", "use_files", "discard_files", "offsite"), unless=("dry_run",)),
    in_copied_folder="runs",
    traits=(),
)
@listed(Task.STEPS, 2)
def adopt(
    ctx: typer.Context,
    container: Annotated[
        str | None, typer.Argument(metavar="CONTAINER", help="Compose service, container or volume.")
    ] = None,
    directory: Annotated[Path | None, typer.Argument(metavar="[DIR]", help="Project folder; default: NAME-ha.")] = None,
    file: Annotated[
        list[Path] | None,
        typer.Option("--file", "-f", metavar="FILE", help="Compose file that you start the stack with; repeatable."),
    ] = None,
    name: Annotated[str | None, typer.Option(help="Name of the cluster; default: the folder's name.")] = None,
    nodes: Annotated[int | None, typer.Option(min=2, max=9, help=f"Number of nodes; default: {_NODES}.")] = None,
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
    no_backup: NoBackupOption = False,
    offsite: OffsiteOption = None,
    backup_files: FilesOption = None,
    exclude: ExcludeOption = None,
    stop_with_stack: Annotated[
        bool | None,
        typer.Option(help="Stop and start the nodes with the service; default: yes, where that can work."),
    ] = None,
    use_files: Annotated[
        bool, typer.Option("--use-files", help="Go on from files that you put into the volume.")
    ] = False,
    discard_files: Annotated[bool, typer.Option("--discard-files", help="Delete such files instead.")] = False,
    afresh: Annotated[bool, typer.Option("--afresh", help="Delete all data: start with an empty database.")] = False,
    undo: Annotated[bool, typer.Option("--undo", help="Give back the single container.")] = False,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="With --undo, for 14 and older: without the writes since.")
    ] = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Show the whole plan, with all notes.")] = False,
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
    and exits with code 2.

    The cluster gets backups of the database and of the application's files, --offsite and alerts as with haop protect;
    you can add all but the first later. After haop protect, it keeps that folder, its backups and its alerts.

    Compose reads no override file with -f. If you give that option, or a script of the folder has it, haop appends its
    override to a file that is read. For an adopted service, the command restores haop's override and folder.

    PostgreSQL 9.6 to 14 is copied into a newer version, by a dump. haop rehearses that first, also with --dry-run, and
    says how long the database will be unavailable. The old volume is only read; --undo --accept-loss returns to it,
    without the writes since. From 15 on, --undo keeps all data, and the backups and alerts go on as after haop protect.

    \b
    Examples:
      haop adopt db --dry-run
      haop adopt db --backup /mnt/backups/shop
      haop adopt db --backup /mnt/backups/shop --offsite s3://backups/shop
      haop adopt db -f compose.yaml -f production.yaml
      haop adopt db --nodes 3
      haop adopt db --postgres 17
      haop adopt shop-db-1 ha --yes --json
      haop adopt db --yes --no-stop-with-stack
      haop adopt --use-files
      haop adopt --undo
    """
    _require_undo(accept_loss=accept_loss, undo=undo)
    actions = {"--undo": undo, "--use-files": use_files, "--discard-files": discard_files, "--afresh": afresh}
    if chosen := [action for action, is_given in actions.items() if is_given]:
        settings = (directory, name, first_port, database, passfile, postgres, image, backup, offsite, stop_with_stack)
        _require_single_action(
            chosen,
            has_settings=bool(file or exclude or no_backup)
            or nodes not in {None, _NODES}
            or any(each is not None for each in (*settings, backup_files)),
        )
        _require_project(ctx, "nothing to undo: " if undo else "")
        if undo:
            undo_adoption(ctx, container, accept_loss=accept_loss, dry_run=dry_run, yes=yes, as_json=as_json)
        else:
            _replace_data(ctx, chosen[0], container, dry_run=dry_run, yes=yes, as_json=as_json)
        return
    if not container:
        raise Refused("name the Compose service or the container", hint=Hint("for example: haop adopt db", "adopt"))
    from haop.application.adoption_record import AdoptionRecord
    from haop.cli.output import adopt as results
    from haop.cli.output.store_setup import with_plan
    from haop.steps.adoption import lost_folder, old_passwords, repair, request
    from haop.steps.adoption import plan as planning
    from haop.steps.adoption.late_options import LateOptions
    from haop.steps.adoption.options import AdoptOptions

    base, files = planning.resolve_compose_files(container, folder(ctx), file or ())
    become_owner((base / (directory or "")).resolve())
    backups = Path(os.path.realpath(folder(ctx) / os.path.expanduser(backup))) if backup else None  # noqa: PTH111 - it never raises
    late = LateOptions(nodes=nodes, backup=backups, name=name, database=database, first_port=first_port)
    store = _setup(ctx, offsite, backup_files, exclude or (), dry_run=dry_run, yes=yes, as_json=as_json)
    if not directory and (lost := lost_folder.find_lost_folder(container, base)):
        _repair(
            repair.plan(lost.root, lost.record, files, lost), late, store, dry_run=dry_run, yes=yes, as_json=as_json
        )
        return
    passwords = old_passwords.read_passfile(passfile) if passfile else ()
    options = AdoptOptions(
        name=name,
        files=files,
        nodes=nodes or _NODES,
        first_port=first_port,
        database=database,
        postgres=postgres,
        image=image,
        passwords=passwords,
        stop_with_stack=stop_with_stack,
    )
    root, plan = _plan(ctx, container, base, directory, options, late)
    is_done = request.is_complete(plan)
    if isinstance(plan, AdoptionRecord) and plan.override and is_done:
        _repair(repair.plan(root, plan, files), late, store, dry_run=dry_run, yes=yes, as_json=as_json)
        return
    if isinstance(plan, AdoptionRecord):
        _warn_of_late_options(late, root, plan)
    if isinstance(plan, AdoptionRecord) or plan.was_protected:
        _plan_for_project(store, root, plan, no_backup=no_backup)
    else:
        plan = _with_new_protection(store, root, plan, backup, no_backup=no_backup)
    named_alone, haop = None if directory else container, request.command_prefix(root, plan)
    if isinstance(plan, AdoptionRecord) or dry_run or verbose or ctx.find_root().params["verbose"]:
        show(with_plan(results.planned(plan, named_alone, haop), store.plan), as_json)
    else:
        show(with_plan(results.short_plan(plan, named_alone, haop, request.short_path(root)), store.plan), as_json)
    if not dry_run:
        _run(root, plan, passwords, store, Terminal(yes))
    _show_result(root, results.adopted(root, plan, done=is_done or not dry_run), store, as_json=as_json)


def _setup(
    ctx: typer.Context,
    offsite: str | None,
    backup_files: bool | None,
    exclude: Sequence[str],
    *,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> OffsiteSetup:
    from haop.cli.commands.alerts_option import AlertsSetup
    from haop.cli.commands.files_option import FilesSetup
    from haop.cli.commands.offsite_option import OffsiteSetup

    files = FilesSetup(backup_files, exclude, may_ask=not (yes or dry_run or as_json), as_json=as_json)
    alerts = AlertsSetup.from_environment()
    return OffsiteSetup(ctx, offsite, folder(ctx), not (yes or as_json), dry_run=dry_run, files=files, alerts=alerts)


def _run(
    root: Path,
    plan: AdoptionPlan | AdoptionRecord,
    passwords: Sequence[str],
    store: OffsiteSetup,
    terminal: Terminal,
) -> None:
    from haop.backup.store import hooks as store_hooks
    from haop.steps.adoption import request
    from haop.steps.adoption.adopt import execute
    from haop.steps.protect import ladder

    if request.is_complete(plan):
        store.confirm_replacement(terminal)
        store.turn_on(root)
    else:
        run = ladder.execute if plan.was_protected else execute
        assessment = request.run(root, plan, passwords, terminal, run, before_summary=lambda: store.turn_on(root))
        if store.failed_edits is None:
            store.failed_edits = store_hooks.failed_edits(assessment)


def _with_new_protection(
    store: OffsiteSetup, root: Path, plan: AdoptionPlan, backup: str | None, *, no_backup: bool
) -> AdoptionPlan:
    """Return the plan of a container that is not protected, with its backups, its store and its alerts."""
    from haop.application import exposed_backups
    from haop.application.exposure import application_folders
    from haop.backup.store.setup import Owner
    from haop.steps.adoption import plan as planning
    from haop.steps.protect.plan import application_of

    container = plan.container
    application = application_of(container, root, plan.spec) if plan.override else None
    if no_backup:
        protection = protection_options.declined(backup, store.text)
        store.files.choose(application, None, container.image)
    else:
        default = protection_options.default_folder(plan.spec.name, application_folders(root, container.project))
        repository = protection_options.choose_folder(backup, default, store.base, root, may_ask=store.asks)
        exposed_backups.require_outside(str(repository), root, container.project)
        store.test_for_container(container, Owner(identifier=lambda: planning.system_identifier(plan)))
        store.files.choose(application, str(repository), container.image)
        protection = store.new_protection(repository, container, plan.database_bytes)
    return planning.with_protection(plan, store.with_alerts(protection), has_store=bool(store.plan))


def _plan_for_project(
    store: OffsiteSetup, root: Path, plan: AdoptionPlan | AdoptionRecord, *, no_backup: bool = False
) -> None:
    """Plan the store, the files and the alerts of a project that exists: a protected or an adopted one."""
    from haop.application.stack_record import stack_of
    from haop.core.cluster import Cluster
    from haop.core.project import CONFIG, load_folder
    from haop.model.config.spec import node_image
    from haop.steps.adoption.facts import AdoptionPlan
    from haop.steps.protect.plan import application_of

    project = load_folder(root)
    if no_backup and "backup" in project.spec.sidecars:
        hint = f"leave that option out; to end them, set enabled = false under [backup] in {root / CONFIG}"
        raise Refused("--no-backup: the project exists already, and has backups", hint=hint)
    if store.text is not None:
        store.test_for(Cluster.of(project))
    if isinstance(plan, AdoptionPlan):
        application = application_of(plan.container, root, plan.spec) if plan.override else None
        store.files.choose_for(project.spec, application, plan.container.image)
    else:
        store.files.choose_for(project.spec, stack_of(project), node_image(project.spec))
    store.alerts.choose_for(project, may_ask=store.asks)


def _show_result(root: Path, result: Result, store: OffsiteSetup, *, as_json: bool) -> None:
    from haop.cli.output.store_setup import with_plan

    if store.dry_run:  # the text of the plan has been shown
        result = with_plan(result, store.plan)._replace(text=result.text)
    for finding in store.failed_edits or ():
        Terminal().warn(finding.message, finding.hint)
        result = result._replace(exit_code=Degraded.exit_code)
    store.finish(root, result, as_json=as_json)


def _plan(
    ctx: typer.Context, container: str, base: Path, directory: Path | None, options: AdoptOptions, late: LateOptions
) -> tuple[Path, AdoptionPlan | AdoptionRecord]:
    """Plan the adoption; that of a protected container goes on with its folder, name and backups."""
    from haop.core.project import location
    from haop.restore import isolation
    from haop.steps.adoption import plan as planning
    from haop.steps.adoption.facts import AdoptionPlan
    from haop.steps.protect import conversion, ladder

    if root := ladder.find_folder(container, base, directory):
        if directory and (base / directory).resolve() != root:
            raise Refused(f"{container} has the folder {root}, with its backups", hint="name that folder, or none")
        base, options = root.parent if root == base.resolve() else base, replace(options, folder=root)
    if not root or root not in location.protected_projects(root.parent):
        return planning.plan(container, base, directory, options, Terminal())
    ctx.find_root().obj = root
    cluster = open_cluster(ctx, reads=Reads.FOLDER)
    isolation.require_none(cluster, "adopt")
    name, protection = cluster.project.spec.name, ladder.protection_of(cluster.project.spec)
    if late.name not in {None, name} or late.backup not in {None, Path(protection.backup or "").resolve()}:
        message = f"{container} is protected as {name}, with backups in {protection.backup}; the cluster keeps both"
        raise Refused(message, hint="leave out --name and --backup")
    database = options.database or cluster.project.spec.database
    chosen = {key: cluster.secrets.values[key] for key in conversion.chosen_passwords(cluster.secrets.values)}
    options = replace(options, passwords=(*options.passwords, *chosen.values()))
    options = replace(options, name=name, database=database, additions=ladder.examine(cluster))
    _, plan = planning.plan(container, base, directory, options, Terminal())
    assert isinstance(plan, AdoptionPlan)
    return root, planning.with_protection(ladder.of_protected(plan, chosen), protection)


def _repair(
    plan: RepairPlan, late: LateOptions, store: OffsiteSetup, *, dry_run: bool, yes: bool, as_json: bool
) -> None:
    from haop.cli.output import adopt as results
    from haop.cli.output.store_setup import with_plan
    from haop.steps.adoption import request

    if not plan.lost:
        _warn_of_late_options(late, plan.root, plan.record)
        _plan_for_project(store, plan.root, plan.record)
    show(with_plan(results.repair_plan(plan, request.command_prefix(plan.root, plan.record)), store.plan), as_json)
    if plan.problem and not dry_run:
        request.run_repair(plan, Terminal(yes))
        if plan.lost:  # haop.toml was missing before
            _warn_of_late_options(late, plan.root, plan.record)
            _plan_for_project(store, plan.root, plan.record)
            show(with_plan(Result(), store.plan), as_json)
    if not dry_run:
        store.confirm_replacement(Terminal(yes))
        store.turn_on(plan.root)
    _show_result(plan.root, results.repaired(plan, done=not (plan.problem and dry_run)), store, as_json=as_json)


def _warn_of_late_options(late: LateOptions, root: Path, record: AdoptionRecord) -> None:
    """Warn of each option that has no effect because the cluster exists already.

    It is no error: a deployment script may repeat its `haop adopt` after the cluster has changed.
    """
    from haop.core.project import CONFIG, load
    from haop.steps.adoption import request

    config, haop = request.short_path(root / CONFIG), request.command_prefix(root, record)
    for message, hint in late.unmet(load(root).spec, config):
        Terminal().warn(message, with_folder(hint, haop))


def _require_undo(*, accept_loss: bool, undo: bool) -> None:
    if accept_loss and not undo:
        raise Refused("--accept-loss is an option of --undo", hint="leave it out")


def _require_single_action(actions: list[str], *, has_settings: bool) -> None:
    if len(actions) > 1:
        raise Refused(f"{' and '.join(actions)} exclude each other", hint="choose one")
    if has_settings:
        hint = Hint(f"in the project's folder: haop adopt {actions[0]}", "adopt")
        raise Refused(f"{actions[0]} takes no folder and no settings", hint=hint)


def _require_project(ctx: typer.Context, prefix: str) -> None:
    from haop.core.project import location

    try:
        location.find(folder(ctx))
    except location.FolderLost:
        raise
    except Refused as error:
        hint = Hint("if haop's folder was lost, as by git clean, first restore it: haop adopt SERVICE", "adopt")
        raise Refused(f"{prefix}no adopted cluster in {folder(ctx).resolve()}", hint=hint) from error


def _replace_data(
    ctx: typer.Context, action: str, named: str | None, *, dry_run: bool, yes: bool, as_json: bool
) -> None:
    from haop.steps.adoption.request import replace_data

    cluster = open_cluster(ctx, changing=f"adopt {action}", replacing=action != "--afresh")
    replace_data(cluster, action, named, Terminal(yes), dry_run=dry_run)
    document = {"schema": "haop.adopt.data/1", "action": action.removeprefix("--"), "done": not dry_run}
    show(Result(document=document), as_json)
