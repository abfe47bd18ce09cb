"""Carries out `haop restore machine` with the recovery file of a whole machine."""

from collections.abc import Iterator, Sequence

import typer

from haop.backup.store.access import STORE, StoreAccess
from haop.backup.store.client import StoreClient
from haop.cli.dialogue import Terminal
from haop.cli.options import become_owner, folder
from haop.cli.output import machine as screens
from haop.cli.output import show
from haop.clients.postgres.sequences import SKIPPED
from haop.errors import HaopError, Refused
from haop.machine import discovery, guard_container, home, index, members, restore_plan
from haop.machine import restore as steps
from haop.machine.records import HOME, Machine, Step
from haop.machine.restore_plan import BEGUN, BegunRestore, StackRestore
from haop.model.hint import Hint
from haop.restore.request import MachineRequest
from haop.system.dialogue import on_interrupt

_OF_ONE_DATABASE = ("before", "to_lsn", "line", "image", "postgres", "no_files")
_OF_EACH_DATABASE = ("to_time", "to_name", "store_as_of", "accept_loss")
_REHEARSAL = "as a rehearsal it starts no application and takes no snapshots; to replace production: --production"


def restore(
    ctx: typer.Context, access: StoreAccess, request: MachineRequest, terminal: Terminal, *, as_json: bool
) -> None:
    """Read the index, show one plan, ask, and bring each stack back."""
    become_owner(HOME)
    home.read()  # It refuses the records of another user.
    try:
        with terminal.step("read the index of the machine"):
            stored = index.read(StoreClient(access, in_container=True), request.source.store_time)
    except HaopError as error:
        raise Refused(error.message, hint=error.hint) from error
    if not stored:
        raise Refused(f"{access.url} has no index of a machine", hint="if objects were deleted: --store-as-of TIME")
    begun = BEGUN.read(HOME)
    begun = begun if begun and begun.url == access.url else BegunRestore(url=access.url)
    plans = restore_plan.make(stored, request.only, discovery.discover(stored), begun, folder(ctx).resolve())
    of_database = [*_options_of_database(ctx, request, plans)]
    if all(plan.obstacle for plan in plans):
        reasons = "; ".join(plan.line() for plan in plans) or "the machine had no stack"
        hint = Hint("for one path of a stack that runs here: haop restore file", "restore")
        raise Refused(f"nothing can be restored: {reasons}", hint=hint)
    remarks = [] if request.only else [*restore_plan.remarks(stored)]
    last = f"start the applications, and go on with their backups in {', '.join(_stores(stored, plans))}"
    lines = [*(plan.line() for plan in plans), *remarks]
    if request.skips_ids is None and any(plan.member.step is not Step.FILES for plan in plans):
        lines.append(f"except after a planned move, {SKIPPED}; to decline: --no-skip-ids")
    lines.append(last if request.is_production else _REHEARSAL)
    show(screens.plan(lines, is_last=request.dry_run), as_json)
    if request.dry_run:
        return
    terminal.confirm("Restore it on this machine?")
    question = "Does this machine replace production? For a rehearsal, answer no."
    options = steps.Options(
        is_production=request.is_production or (not terminal.assumes_yes and terminal.allows(question)),
        is_whole=not request.only,
        backup=request.backup,
        time=request.source.target.time,
        name=request.source.target.name,
        store_time=request.source.store_time,
        of_database=of_database,
    )
    guard_container.jobs_of(stored).provide_image(terminal)
    home.create()
    with home.held(HOME, "restore"), on_interrupt(terminal.caution, lambda: "to go on, repeat this command"):
        outcomes = steps.run(stored, plans, options, terminal)
    if any(outcome.code == 1 for outcome in outcomes):
        remarks.append("to go on with the stacks that have failed, repeat this command")
    elif not options.is_production:
        remarks.append("to let this machine replace production, repeat this command with --production")
    elif options.is_whole:
        remarks.append("this machine is taking its first backups; until they have ended, haop list reports a problem")
    show(screens.result(outcomes, remarks), as_json)


def _stores(stored: Machine, plans: Sequence[StackRestore]) -> Iterator[str]:
    """Yield the machine's store, and that of each stack which had its own when it joined."""
    yield members.root_of(stored.store)
    stores = (plan.member.store for plan in plans if not plan.obstacle)
    yield from (store[STORE] for store in stores if not members.is_in_store(store, stored.store))


def _options_of_database(ctx: typer.Context, request: MachineRequest, plans: Sequence[StackRestore]) -> Iterator[str]:
    """Yield the options for the restore of each project. Refuses one that only a single database can have."""
    is_one_database = len(plans) == 1 and plans[0].member.step is not Step.FILES
    for name in (name for name in (*_OF_ONE_DATABASE, *_OF_EACH_DATABASE) if ctx.params[name]):
        option = f"--{name.replace('_', '-')}"
        if name in _OF_ONE_DATABASE and not is_one_database:
            raise Refused(f"{option} is for one stack with PostgreSQL", hint="name that stack: --only NAME")
        yield option if ctx.params[name] is True else f"{option}={ctx.params[name]}"
    if request.skips_ids is not None:
        yield "--skip-ids" if request.skips_ids else "--no-skip-ids"
