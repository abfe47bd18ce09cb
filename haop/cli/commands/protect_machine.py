"""Carries out `haop protect --all`, its undo and `haop up --all`; also for one stack that has only snapshots."""

import os
import secrets
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import typer

from haop.backup import default_folder
from haop.backup.config import A_FOLDER, FOLDER
from haop.backup.folder import require_creatable
from haop.backup.store import recovery_file
from haop.backup.store.access import STORE, normalised_url
from haop.backup.store.client import StoreClient
from haop.backup.store.setup import run_test
from haop.cli.commands import store_options
from haop.cli.commands.alerts_option import AlertsSetup
from haop.cli.commands.offsite_option import hand_over
from haop.cli.dialogue import Terminal, is_on_terminal
from haop.cli.machine import stack as file_commands
from haop.cli.opening import open_file_stack
from haop.cli.options import become_owner, folder
from haop.cli.output import machine as screens
from haop.cli.output import show
from haop.core.project import location
from haop.errors import HaopError, Refused
from haop.machine import alerts, discovery, guard_container, home, index, members, move, plan
from haop.machine import protect as steps
from haop.machine.discovery import Engine
from haop.machine.file_stack import FileStack
from haop.machine.records import HOME, INDEX_FOLDER, MOVE, RECOVERY_FILE, Machine
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.system.dialogue import on_interrupt

_OTHER_PREFIX = Hint("choose another prefix; to bring that machine back: haop restore machine FILE", "restore")


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The options of `haop protect`."""

    stack: str | None  # as in `Member.project`; None: all
    backup: str | None
    offsite: str | None
    skip: Sequence[str]
    exclude: Sequence[str]


def stack_named(ctx: typer.Context, container: str | None, *, undo: bool) -> str | None:
    """Return the stack that `haop protect` means, if it is a part of the machine and not a project by itself."""
    machine = home.read_if_allowed()
    if container:  # That is how a stack without a folder comes back after --skip.
        named = (project for project in (machine.skipped if machine else ()) if project.removeprefix("/") == container)
        return None if undo else next(named, None)
    base = folder(ctx).resolve()
    if undo or base.is_relative_to(HOME):
        return stack.member.project if (stack := open_file_stack(ctx)) else None
    if not any(base.glob("*.y*ml")) or location.is_project(base):
        return stack.member.project if (stack := open_file_stack(ctx)) else None
    engine = discovery.discover(machine or Machine(id="", backup=""))
    for found in (
        found for found in engine.stacks.values() if os.path.realpath(plan.folder_of(found) or "/") == str(base)
    ):
        if machine and found.project in machine.skipped:
            return found.project
        if not engine.projects_of(found.project) and (machine or not plan.has_supported_server(found)):
            return found.project
    return None


def protect(ctx: typer.Context, request: Request, terminal: Terminal, *, dry_run: bool, as_json: bool) -> None:
    """Show one plan, ask once, and protect each stack."""
    base, addresses = folder(ctx).resolve(), AlertsSetup.from_environment()
    may_ask = is_on_terminal() and not (terminal.assumes_yes or dry_run or as_json)
    become_owner(HOME)
    present = home.read()
    home.require_not_moved()
    machine = _with_store(
        present or Machine(id=secrets.token_hex(8), backup="", is_whole=False),
        request,
        base,
        may_ask=may_ask,
        dry_run=dry_run,
    )
    engine = discovery.discover(machine)
    machine = _with_choice(members.followed(machine, engine, time.time()), request, engine, base)
    guard_container.jobs_of(machine).provide_image(terminal)
    with terminal.step("examine each stack"):
        only, exclude = [request.stack] if request.stack else None, _exclusions(request, engine)
        stacks = plan.make(machine, engine, only, exclude)
    if not stacks and request.stack:
        raise Refused(f"{request.stack.removeprefix('/')} has no container", hint="start it; then repeat this command")
    show(screens.plan(plan.Plan(machine=machine, engine=engine, stacks=stacks).lines(), is_last=dry_run), as_json)
    if dry_run:
        return
    terminal.confirm("Protect this stack?" if request.stack else "Protect these stacks?")
    if may_ask and not machine.alerts:
        addresses.ask()
    earlier, machine = (
        machine,
        replace(
            machine, alerts=addresses.addresses or machine.alerts, heartbeat=addresses.heartbeat or machine.heartbeat
        ),
    )
    home.create()
    with home.held(HOME, "protect"), on_interrupt(terminal.remark, lambda: "to go on, run the same command again"):
        if (latest := home.read()) and latest.members.keys() - machine.members.keys():
            raise Refused("a stack has joined since the plan was made", hint="repeat this command")
        is_file_new = bool(machine.store) and index.write_recovery_file(machine.store)
        steps.begin(machine, terminal)
        outcomes = steps.run(plan.Plan(machine=machine, engine=engine, stacks=stacks), terminal, earlier.alerts)
    outcomes += alerts.test(machine, earlier, terminal)
    file, lines = RECOVERY_FILE.path(HOME), []
    if not machine.alerts:
        with_own = [stack.member.name for stack in stacks if stack.found and stack.found.spec.notify]
        others = f", except for {', '.join(with_own)}" if with_own else ""
        lines.append(f"no alert is sent if a backup fails{others}: set NOTIFY_URLS, and repeat this command")
    if machine.store:
        lines.append(f"keep this one file elsewhere, as in a password manager: {file}")
    if is_file_new and may_ask:
        hand_over(file)
    show(screens.result(outcomes, lines, file if machine.store else None), as_json)


def undo(ctx: typer.Context, request: Request, terminal: Terminal, *, dry_run: bool, as_json: bool) -> None:
    """Remove what `haop protect` has added for the machine, or for one stack that has only snapshots."""
    become_owner(HOME)
    machine, stack = home.require(), open_file_stack(ctx) if request.stack else None
    if stack:
        place = stack.member.store.get(STORE) or stack.archive.repository
        lines = [f"end the snapshots of {stack.member.name}; those in {place} stay until you delete them there"]
    else:
        state = "stay stopped, also after a reboot" if MOVE.exists(HOME) else "keep running"
        added = ", ".join(member.name for member in machine.members.values() if member.is_added)
        lines = [
            "remove the machine's guard" + f", and haop's containers, folder and roles from {added}" * bool(added),
            f"a stack that had its own project before keeps it; the applications {state}, and all backups stay",
        ]
    show(screens.plan(lines, is_last=dry_run), as_json)
    if dry_run:
        return
    terminal.confirm("End the backups and alerts?")
    with home.held(HOME, "protect --undo"):
        outcomes = steps.remove(stack.member, terminal) if stack else steps.undo(terminal)
    left = [f"the backups stay in {place}"] if stack else [f"the backups stay in {machine.backup}"]
    if machine.store and not stack:
        left = [f"{left[0]} and in {members.root_of(machine.store)}; {RECOVERY_FILE.path(HOME)} opens those"]
    show(screens.result(outcomes, left), as_json)


def up(stack: FileStack | None, terminal: Terminal, *, accepts_loss: bool, as_json: bool) -> None:
    """Apply one stack's `haop.toml`; or bring all stacks up to this haop, which also ends a planned move."""
    if stack:
        home.require_not_moved()
        with home.held(stack.records, "up"):
            stack = steps.refresh(stack, terminal)
        if not home.running_command(HOME):  # Else this is a part of `haop up --all`.
            guard_container.start(stack.machine, terminal)
        file_commands.status(stack, needs_guard=not home.running_command(HOME), as_json=as_json)
        return
    become_owner(HOME)
    home.require()
    with home.held(HOME, "up"):
        home.create()
        outcomes = []
        if MOVE.exists(HOME):
            _require_production(terminal, accepts_loss=accepts_loss)
            terminal.confirm("This machine was stopped for a move. Start its applications again?")
            outcomes = move.go_back(terminal)
        outcomes = outcomes or steps.up(terminal)
        guard_container.start(home.require(), terminal)
    show(screens.result(outcomes), as_json)


def _require_production(terminal: Terminal, *, accepts_loss: bool) -> None:
    """Refuse the way back of a move once the new machine is production. A store that fails does not block it."""
    try:
        index.publish(takes_back=accepts_loss)
    except index.Superseded as error:
        hint = Hint("to give up all that was written there, stop it; then: haop up --all --accept-loss", "up")
        raise Refused(error.message, hint=hint) from error
    except HaopError as error:
        terminal.warn(f"haop cannot tell whether another machine is production: {error.message}", None)


def _with_store(machine: Machine, request: Request, base: Path, *, may_ask: bool, dry_run: bool) -> Machine:
    """Test the store of `--offsite`. If it has this machine's index, as after an undo, its stacks go on."""
    if (text := request.offsite) is None:
        return replace(machine, engine=discovery.engine_id())
    if "://" in text and not normalised_url(text).endswith(f"/{INDEX_FOLDER}"):
        text = f"{normalised_url(text)}/{INDEX_FOLDER}"
    known = machine.store or index.recovery_variables()
    access = store_options.access(text, base, "--offsite", may_ask=may_ask, needs_password=False, of_project=known)
    if not access.url.endswith(f"/{INDEX_FOLDER}"):
        raise Refused("--offsite: that is the recovery file of one stack", hint="name the URL of a new prefix")
    access = replace(access, password=access.password or secrets.token_urlsafe(32))
    client, engine = StoreClient(access, in_container=True), discovery.engine_id()
    with Terminal().step("read the offsite store" if dry_run else "test the offsite store"):
        stored = index.parse(run_test(client, "index"), access, if_unreadable=_OTHER_PREFIX)
        if not dry_run:
            run_test(client, "probe")
    if stored and stored.id not in {machine.id, machine.replaces}:
        # Servers from one image have the same ID of Docker, but an undo also leaves the recovery file here.
        was_here = stored.engine == engine and recovery_file.opens_same_backups(known, access.variables)
        if machine.members or not was_here:
            root = members.root_of(access.variables)
            raise Refused(f"--offsite: {root} has another machine's backups", hint=_OTHER_PREFIX)
        machine = stored
    # A new key has to reach the backups of the stacks that are gone, too.
    rekeyed = index.with_store(machine, access) if machine.store.get(STORE) == access.url else machine
    former = sorted({*machine.former_stores, members.root_of(machine.store)} - {"", members.root_of(access.variables)})
    return replace(rekeyed, store=access.variables, former_stores=former, engine=engine)


def _with_choice(machine: Machine, request: Request, engine: Engine, base: Path) -> Machine:
    """Return the machine with its folder for backups, and with the stacks that are left out."""
    skipped = {*machine.skipped, *(_project_named(name, machine, engine, "--skip") for name in request.skip)}
    machine = replace(
        machine, skipped=sorted(skipped - {request.stack}), is_whole=machine.is_whole or not request.stack
    )
    folders = [Path(folder) for stack in engine.stacks.values() if (folder := plan.folder_of(stack))]
    if request.backup is None:
        default = machine.backup or default_folder.preferred("machine", folders)
        if not default:
            raise default_folder.no_folder()
        return replace(machine, backup=str(default))
    given = Path(os.path.realpath(base / os.path.expanduser(request.backup)))  # noqa: PTH111 - it never raises
    if not (request.backup.strip() and FOLDER.fullmatch(str(given))):
        raise Refused(f"--backup: expected {A_FOLDER}", hint="for example: --backup /mnt/backups")
    if machine.backup and machine.members and str(given) != machine.backup:
        raise Refused(f"the backups of this machine are in {machine.backup}", hint="leave --backup out")
    if inside := next((folder for folder in folders if given.is_relative_to(os.path.realpath(folder))), None):
        raise Refused(f"--backup: {given} is in the Compose folder {inside}", hint="choose a folder outside of it")
    require_creatable(given)
    return replace(machine, backup=str(given))


def _exclusions(request: Request, engine: Engine) -> dict[str, list[str]]:
    """Return the mounts to leave out, by the project of their stack."""
    by_stack = dict[str, list[str]]()
    for text in request.exclude:
        name, colon, mount = ("", ":", text) if request.stack else text.partition(":")
        if not (colon and mount.rstrip("/") and text.isprintable()):
            raise Refused("--exclude: expected a stack and its mount", hint="for example: --exclude cloud:./cache")
        project = request.stack or _project_named(name, Machine(id="", backup=""), engine, "--exclude")
        by_stack.setdefault(project, []).append(mount.rstrip("/"))
    return by_stack


def _project_named(name: str, machine: Machine, engine: Engine, option: str) -> str:
    known = (
        *machine.skipped,
        *engine.swarm_services,
        *(project.project for project in engine.projects),
        *engine.stacks,
    )
    by_name = {project.removeprefix("/"): project for project in known}
    by_name |= {member.name: member.project for member in machine.members.values()}
    if name not in by_name:
        raise Refused(
            f"{option}: there is no stack {name}{did_you_mean(name, by_name)}",
            hint=f"there are: {', '.join(sorted(by_name))}",
        )
    return by_name[name]
