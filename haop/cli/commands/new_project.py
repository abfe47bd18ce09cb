"""Carries out `haop init`."""

from dataclasses import replace
from pathlib import Path

import typer

from haop.application import exposed_backups, exposure
from haop.backup import disk
from haop.backup.store.setup import Owner
from haop.backup.store_hint import store_hint
from haop.cli.commands import protection_options
from haop.cli.commands.alerts_option import AlertsSetup
from haop.cli.commands.offsite_option import OffsiteSetup
from haop.cli.dialogue import Terminal, is_on_terminal
from haop.cli.options import folder
from haop.cli.output import Result, show
from haop.cli.output.setup import initialised
from haop.cli.output.store_setup import with_plan
from haop.core.cluster import Cluster
from haop.core.operations import init
from haop.core.operations.apply import save_edits
from haop.core.operations.init import InitOptions
from haop.core.operations.render import refresh
from haop.errors import Degraded, Refused
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS

_NEW_DATABASE_BYTES = 30 * 2**20


def create(
    ctx: typer.Context,
    directory: Path,
    options: InitOptions,
    backup: str | None,
    offsite: str | None,
    *,
    no_backup: bool,
) -> None:
    """Choose the backups, the store and the alerts of a new project, and write it."""
    base = folder(ctx)
    root, store = (base / directory).resolve(), OffsiteSetup(ctx, offsite, base, may_ask=True)
    store.alerts = AlertsSetup.from_environment()
    name = options.name or init.name_from(root)
    if no_backup:
        protection = protection_options.declined(backup, offsite)
    elif options.hosts:
        protection = protection_options.on_hosts(backup, name)
    else:
        default = protection_options.default_folder(name, exposure.application_folders(root, None))
        repository = protection_options.choose_folder(backup, default, base, root, may_ask=True)
        exposed_backups.require_outside(str(repository), root, None)
        data = disk.docker_root() if init.runs_in_containers(options) else root
        protection = protection_options.in_folder(repository, data, _NEW_DATABASE_BYTES)
    options = replace(options, protection=store.with_alerts(protection))
    if options.engine == "patroni" and store.alerts.heartbeat and not store.alerts.addresses:
        raise Refused(f"over several hosts, {HEARTBEAT} needs {NOTIFY_URLS}", hint="set both, or neither")
    if offsite is not None:
        store.test(Owner(in_container=init.runs_in_containers(options)))
    done = init.initialise(root, options)
    if store.plan:
        refresh(store.configure(Cluster.of(done.project)))
    show(with_plan(initialised(done, directory, has_store=bool(store.plan)), store.plan))
    if store.plan and options.hosts:
        show("note: the store was tested from this machine; the host of the backups must reach it too")
    store.finish(root, Result(), is_running=False)


def repeat(root: Path, directory: Path, options: InitOptions, *, has_offsite: bool) -> None:
    """Give a project that exists the addresses for alerts that it lacks, and change nothing else."""
    alerts, done = AlertsSetup.from_environment(), init.initialise(root, options)
    if has_offsite:
        Terminal().warn("--offsite has no effect: the project exists already", store_hint(done.project.spec))
    if options.web and "web" not in done.project.spec.sidecars:
        Terminal().warn("--web has no effect: the project exists already", "add [web] to haop.toml, then run haop up")
    alerts.choose_for(done.project, may_ask=is_on_terminal())
    if not alerts.edits:
        show(initialised(done, directory))
        return
    save_edits(Cluster.of(done.project).edited(*alerts.edits))
    exit_code = 0 if alerts.send_test(root, is_running=False) else Degraded.exit_code
    show(Result([f"{root} has the addresses for alerts; next, in that folder: haop up"], exit_code=exit_code))
