"""protect: backups and alerts for a container that stays as it is."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli import habits
from haop.cli.commands import protection_options
from haop.cli.commands.protection_options import BackupOption, ExcludeOption, FilesOption, OffsiteOption
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import DryRunOption, JsonOption, YesOption, become_owner, folder
from haop.cli.output import show
from haop.cli.policy import Policy, When
from haop.errors import Refused
from haop.model.hint import Hint

if TYPE_CHECKING:
    from haop.cli.commands.offsite_option import OffsiteSetup
    from haop.core.cluster import Cluster
    from haop.core.operations.status import Assessment
    from haop.steps.protect.ladder import Undone
    from haop.steps.protect.plan import Plan

_EXAMPLE = "for example: haop protect db; for every stack on this machine: haop protect --all"


def register(app: typer.Typer) -> None:
    app.command()(protect)


@Policy(
    also_on=("protected container",),
    lock="needs etcd",
    destroys=When(given=("undo", "accept_data", "offsite"), unless=("dry_run",)),
    in_copied_folder="runs",
    traits=(),
)
@listed(Task.STEPS, 1)
@habits.hints({"--no-backup": "haop protect always takes backups; to leave out only the files: --no-backup-files"})
def protect(
    ctx: typer.Context,
    container: Annotated[str | None, typer.Argument(metavar="CONTAINER", help="Compose service or container.")] = None,
    all_stacks: Annotated[bool, typer.Option("--all", help="Every stack on this machine, and later ones.")] = False,
    skip: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="With --all: leave this stack out; repeatable.")
    ] = None,
    backup: BackupOption = None,
    offsite: OffsiteOption = None,
    backup_files: FilesOption = None,
    exclude: ExcludeOption = None,
    name: Annotated[str | None, typer.Option(help="Name of haop's folder and containers; default: PROJECT-ha.")] = None,
    database: Annotated[
        str | None, typer.Option(help="Database of haop psql and of restored tables; default: POSTGRES_DB.")
    ] = None,
    accept_data: Annotated[
        bool, typer.Option("--accept-data", help="Go on with other data in the container; set the backups aside.")
    ] = False,
    undo: Annotated[bool, typer.Option("--undo", help="Remove all that haop has added, but the backups.")] = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Add backups and alerts to a machine or a stack, with no restart.

    --all protects every Compose project and every container with a writable mount. PostgreSQL 15 and newer gets
    continuous backups, and every stack gets snapshots with its images and the dumps of its other databases. One
    recovery file brings all of it back. Without CONTAINER, the command protects the stack of this folder in that way.

    In the folder of a Compose project, name its database service; anywhere else, name the container. It needs
    PostgreSQL 15 or newer. The container and your Compose files stay as they are. haop adds its roles, its database,
    three lines of pg_hba.conf and settings that a reload applies, and runs its own containers beside yours. It shows
    the plan and asks first. It ends with the first backup. If it is interrupted, run the same command again.

    It also takes a snapshot of the application's folder and volumes each hour. Alerts go to NOTIFY_URLS, and a
    heartbeat to HEARTBEAT_URL; haop reads both from the environment, or asks, and sends a test. You can add them later.

    --offsite also copies the backups, haop.toml and .env to a store, encrypted; you can add it later. It reads
    OFFSITE_KEY_ID, OFFSITE_KEY and OFFSITE_ENDPOINT from the environment, or asks. It tests the store first, and ends
    with the recovery file: keep that file elsewhere.

    For automatic failover, run haop adopt later: the same backups go on. After haop adopt --undo, this
    command goes on with the cluster's backups and alerts, and needs no --backup.

    \b
    Exit codes: 0 protected, 1 failed partway, 2 refused, 3 the status has warnings, 4 the database does not answer.

    \b
    Examples:
      haop protect --all --backup /mnt/backups --offsite s3://backups/server1
      haop protect --all --skip jellyfin --exclude cloud:./cache
      haop protect db --dry-run
      haop protect db
      haop protect shop-postgres --backup /mnt/backups/shop --yes
      haop protect db --backup /mnt/backups/shop --offsite s3://backups/shop
      haop protect --offsite s3://backups/shop
      haop protect --exclude ./logs
      haop protect --accept-data
      haop protect --undo
    """
    from haop.cli.commands import protect_machine as machine
    from haop.cli.commands.alerts_option import AlertsSetup
    from haop.cli.commands.files_option import FilesSetup
    from haop.cli.commands.offsite_option import OffsiteSetup
    from haop.core.project import location
    from haop.steps.protect import command, ladder, plan

    changes_files = backup_files is not None or bool(exclude)
    if (undo or accept_data) and (
        (undo and accept_data) or changes_files or {backup, offsite, name, database} != {None}
    ):
        raise Refused(
            "--undo and --accept-data take no other settings, nor each other", hint="see: haop protect --help"
        )
    has_project_options = accept_data or backup_files is not None or {name, database} != {None}
    if (skip and (undo or not all_stacks)) or (all_stacks and (container or has_project_options)):
        raise Refused("--skip needs --all, which takes no option of a single database", hint="see: haop protect --help")
    stack = None if all_stacks or has_project_options else machine.stack_named(ctx, container, undo=undo)
    if all_stacks or stack:
        request = machine.Request(stack=stack, backup=backup, offsite=offsite, skip=skip or (), exclude=exclude or ())
        carry_out = machine.undo if undo else machine.protect
        carry_out(ctx, request, Terminal(yes), dry_run=dry_run, as_json=as_json)
        return
    if not (container or undo or accept_data or ((offsite or changes_files) and not (backup or name))):
        raise Refused("name the Compose service or the container", hint=_EXAMPLE)
    base, found = folder(ctx), None
    store = OffsiteSetup(ctx, offsite, base, may_ask=not (yes or as_json), dry_run=dry_run)
    store.files = FilesSetup(backup_files, exclude or (), may_ask=not (yes or dry_run or as_json), as_json=as_json)
    store.alerts = AlertsSetup() if undo or accept_data else AlertsSetup.from_environment()
    if container:
        found = plan.find_container(container, base)
        root = plan.project_folder(found, base, name, backup)
        if not location.is_project(root):
            if undo or accept_data:
                raise Refused(
                    f"no project in {base.resolve()} protects {found.name}",
                    hint="change to the folder in which you protected it",
                )
            become_owner(base.resolve())
            terminal, undone = Terminal(yes), ladder.find_undone(found, base, name)
            if undone and plan.is_repository(ladder.protection_of(undone.project.spec).backup, base, backup):
                _go_on(
                    undone,
                    *ladder.plan_return(undone, found, database),
                    store,
                    terminal,
                    dry_run=dry_run,
                    as_json=as_json,
                )
            else:
                _begin(
                    plan.examine(found, root, database), base, backup, store, terminal, dry_run=dry_run, as_json=as_json
                )
            return
        ctx.find_root().obj = root
    cluster = open_cluster(ctx, changing="protect", reads=Reads.APPLIED if undo else Reads.FOLDER)
    cluster = command.directed_at(cluster, found) if found else cluster
    if undo:
        from haop.restore import isolation

        isolation.require_none(cluster, "protect --undo")
        _undo(cluster, Terminal(yes), dry_run=dry_run, as_json=as_json)
    elif accept_data:
        _accept_data(cluster, Terminal(yes), dry_run=dry_run, as_json=as_json)
    else:
        _require_same_options(cluster, base, backup, database)
        _resume(cluster, store, Terminal(yes), dry_run=dry_run, as_json=as_json)


def _resume(cluster: Cluster, store: OffsiteSetup, terminal: Terminal, *, dry_run: bool, as_json: bool) -> None:
    from haop.application.stack_record import stack_of
    from haop.cli.output import protect as results
    from haop.cli.output.store_setup import with_plan
    from haop.model.config.spec import node_image
    from haop.steps.protect import command, plan

    root, spec = cluster.project.root, cluster.project.spec
    changes_files = store.files.is_wanted is not None or store.files.exclude
    if store.text is not None or changes_files:
        command.require_running(cluster)
    store.test_for(cluster)
    sentence = results.sentence(f"{root} protects {cluster.project.spec.container}", is_last=dry_run)
    if changes_files:
        container = command.runtime_of(cluster).server.client().container
        store.files.choose_for(spec, plan.application_of(container, root, spec), container.image)
    else:  # An interrupted command may not have turned them on.
        store.files.choose_for(spec, stack_of(cluster.project), node_image(spec))
    show(with_plan(sentence, store.plan), as_json)
    if not dry_run:
        store.confirm_replacement(terminal)
        store.alerts.choose_for(cluster.project, may_ask=store.asks)
        done = command.resume(store.configure(cluster), terminal)
        store.await_copy(root)
        _show_result(*done, store, as_json=as_json)


def _show_result(cluster: Cluster, assessment: Assessment, store: OffsiteSetup, *, as_json: bool) -> None:
    from haop.backup.store import hooks as store_hooks
    from haop.cli.output import protect as results
    from haop.core.cluster import Cluster
    from haop.core.operations import status
    from haop.core.project import load

    if store.has_changes:
        cluster = Cluster.of(load(cluster.project.root))
        failed = store_hooks.failed_edits(assessment) if store.failed_edits is None else store.failed_edits
        assessment = store_hooks.with_failed_edits(status.observe(cluster), failed)
    store.finish(cluster.project.root, results.protected(cluster, assessment), as_json=as_json)


def _begin(
    planned: Plan,
    base: Path,
    backup: str | None,
    store: OffsiteSetup,
    terminal: Terminal,
    *,
    dry_run: bool,
    as_json: bool,
) -> None:
    from haop.backup.folder import estimate_new
    from haop.backup.store.setup import Owner
    from haop.cli.output import protect as results
    from haop.cli.output.store_setup import with_plan
    from haop.core.operations import init
    from haop.steps.protect import command, plan
    from haop.system.dialogue import on_interrupt

    may_ask = not (terminal.assumes_yes or dry_run or as_json)
    protection_options.introduce(f"PostgreSQL {planned.spec.postgres} in {planned.container.name}", may_ask=may_ask)
    repository = protection_options.choose_folder(
        backup, plan.default_repository(planned), base, planned.root, may_ask=may_ask, may_have_backups=True
    )
    plan.require_own_backups(planned, str(repository))
    init.require_room(planned.root, command.project_files(planned, init.Protection(str(repository))))
    store.test_for_container(planned.container, Owner(identifier=lambda: planned.facts.system))
    store.files.choose(planned.application, str(repository), planned.container.image)
    protection = store.new_protection(repository, planned.container, planned.database_bytes)
    space = estimate_new(protection, planned.database_bytes, has_store=bool(store.plan))
    show(with_plan(results.plan(planned, protection, space, is_last=dry_run), store.plan), as_json)
    if not dry_run:
        terminal.confirm(f"Protect {planned.container.name}?")
        protection = store.with_alerts(protection)
        with on_interrupt(
            terminal.remark, lambda: "to go on, run the same command again; to go back: haop protect --undo"
        ):
            done = command.protect(planned, protection, terminal)
        store.turn_on(planned.root)
        _show_result(*done, store, as_json=as_json)


def _go_on(
    undone: Undone,
    planned: Plan,
    files: dict[str, str],
    store: OffsiteSetup,
    terminal: Terminal,
    *,
    dry_run: bool,
    as_json: bool,
) -> None:
    from haop.backup.config import Archive, Offsite, archives
    from haop.backup.space import estimate
    from haop.backup.store.setup import Owner
    from haop.cli.output import protect as results
    from haop.cli.output.store_setup import with_plan
    from haop.steps.protect import ladder

    store.test_for_container(planned.container, Owner(project=undone.project, identifier=lambda: planned.facts.system))
    show(results.sentence(f"the backups and alerts of {undone.project.root.name} go on", is_last=False), as_json)
    protection = ladder.protection_of(undone.project.spec)
    store.files.choose_for(undone.project.spec, planned.application, planned.container.image)
    sidecars = undone.project.spec.sidecars
    has_store = bool(store.plan) or Offsite.name in sidecars
    space = estimate(archives(sidecars)[Archive.name], planned.database_bytes, has_store=has_store)
    show(with_plan(results.plan(planned, protection, space, is_last=dry_run), store.plan), as_json)
    if not dry_run:
        terminal.confirm(f"Protect {planned.container.name}?")
        store.alerts.choose_for(undone.project, may_ask=store.asks)
        done = ladder.go_on(undone, planned, files, terminal)
        store.turn_on(undone.root)
        _show_result(*done, store, as_json=as_json)


def _require_same_options(cluster: Cluster, base: Path, backup: str | None, database: str | None) -> None:
    from haop.backup.service import BackupService
    from haop.steps.protect.plan import is_repository

    repository = BackupService.of(cluster, running=False).archive.repository
    hint = Hint(f"to change that, edit {cluster.project.root}/haop.toml; then: haop up", "up")
    if not is_repository(repository, base, backup):
        raise Refused(f"the backups of this container are in {repository}", hint=hint)
    if database not in {None, cluster.project.spec.database}:
        raise Refused(f"this container is protected with the database {cluster.project.spec.database}", hint=hint)


def _accept_data(cluster: Cluster, terminal: Terminal, *, dry_run: bool, as_json: bool) -> None:
    from haop.cli.output import protect as results
    from haop.steps.protect import command

    why = command.other_data(cluster)
    text = (
        f"the container has other data: {why}\nplan: go on with these data and their backups. The earlier backups are "
        "set aside, "
        "and expire after backup.keep; until then haop copy restores them"
    )
    show(results.sentence(text if why else "the container has the data of the backups", is_last=dry_run), as_json)
    if not dry_run:
        if why:
            terminal.confirm("Go on with the container's present data?")
        show(results.protected(*(command.accept_data if why else command.resume)(cluster, terminal)), as_json)


def _undo(cluster: Cluster, terminal: Terminal, *, dry_run: bool, as_json: bool) -> None:
    from haop.cli.output import protect as results
    from haop.steps.protect import command

    command.require_removable(cluster)
    container = cluster.project.spec.container
    text = (
        f"plan: remove haop's containers, its files in {cluster.project.root}, and its roles, database, rules "
        "and settings "
        f"in {container}. The database keeps running, and the backups stay"
    )
    show(results.sentence(text, is_last=dry_run), as_json)
    if not dry_run:
        terminal.confirm("End the backups and alerts?")
        show(results.undone(str(container), command.undo(cluster, terminal)), as_json)
