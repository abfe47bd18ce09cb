"""Opens the project or the cluster for a command, and refuses a command that it does not allow."""

import os
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from haop.cli.options import become_owner, folder
from haop.cli.policy import Policy
from haop.errors import ConnectionFailed, HaopError, Refused, SettingsRejected
from haop.model.hint import Hint

if TYPE_CHECKING:
    from haop.core.cluster import Cluster
    from haop.core.operations.desired_configuration import DesiredConfiguration
    from haop.core.project import Project
    from haop.machine.file_stack import FileStack

_PROJECT = "haop.project"  # in the context's `meta`, once a command has opened its cluster
_HAS_WARNED = "haop.has_warned"  # there too


class Reads(Enum):
    """The configuration that a command works with."""

    APPLIED = auto()
    FOLDER = auto()
    FOLDER_IF_VALID = auto()
    FOLDER_IF_LOST = auto()  # once all nodes are lost, the backups may be in another place


def open_cluster(
    ctx: typer.Context,
    *,
    changing: str | None = None,
    replacing: bool = False,
    reads: Reads = Reads.APPLIED,
    locks_as: Policy | None = None,
) -> Cluster:
    """Return the cluster of the project that contains the working folder.

    Args:
        ctx: the command's context.
        changing: the command, if it changes the cluster: it then holds the cluster's lock, except while it asks.
        replacing: it replaces the data of nodes that do not run; the guard is idle until there is a primary.
        reads: if a changing command reads the folder, what differs there is printed.
        locks_as: the policy of the command that `changing` names, if that is another command.

    Raises:
        Refused: another haop command, or the guard, is changing the cluster.
    """
    from haop.core.cluster import Cluster, command_lock
    from haop.core.project import migration

    policy = _policy(ctx)
    locking = (locks_as or policy) if changing else None
    root = enter_project(ctx)
    wanted = _read(root, reads, has_data=not replacing)
    _warn_of_broken_folder(wanted.project)
    _require_allowed(ctx, wanted.project, changing, locking)
    cluster = Cluster.of(wanted.project)
    only_looks = ctx.params.get("dry_run") or ctx.params.get("check")
    project_folder = _refuse_copied_folder(ctx, cluster.project, is_changing=bool(changing) and not only_looks)
    if "steers guard" in policy.traits:
        migration.migrate_if_needed(cluster.project)
    if not (changing and locking):
        if reads is Reads.FOLDER_IF_LOST:  # it may have to create the backup service from them
            _announce(wanted, ends_with_status=False)
        return cluster
    assert locking.lock, f"the policy of haop {_command(ctx)} declares no lock"
    ctx.with_resource(
        command_lock.held(cluster.project, cluster.engine, changing, replacing=replacing, needs=locking.lock)
    )
    if not only_looks:
        from haop.migration import files

        migration.migrate_if_needed(cluster.project, project_folder)
        files.migrate(cluster)
    wanted = _read(root, reads, has_data=not replacing)  # the last holder of the lock may have applied, or been killed
    _require_allowed(ctx, wanted.project, changing, locking)
    _announce(wanted, ends_with_status="ends with status" in locking.traits)
    if not wanted.overruled:
        _warn_of_differences(ctx, wanted.project)
    if wanted.project != cluster.project:
        cluster = Cluster.of(wanted.project)
    if not only_looks and "stops cluster" not in locking.traits:
        _provide_stack(cluster)
    return cluster


def open_file_stack(ctx: typer.Context) -> FileStack | None:
    """Return the stack around the working folder if it has only snapshots. Root switches to the machine's owner."""
    from haop.core.state import directory

    if not os.path.isdir(records := directory.MACHINE):  # noqa: PTH112 - it never raises
        return None
    from haop.machine.location import member_around

    if not (member := member_around(folder(ctx))):
        return None
    from haop.machine import home
    from haop.machine.file_stack import FileStack

    become_owner(records)
    return FileStack(home.require(), member)


def load_project(ctx: typer.Context, *, as_root: bool = False, reads: Reads = Reads.APPLIED) -> Project:
    """Return the project that contains the working folder.

    Args:
        ctx: the command's context.
        as_root: the command stays root, because it changes the machine; the project is read with its owner's rights.
        reads: which configuration.

    Raises:
        Refused: there is no project, or its owner cannot run haop.
    """
    from haop.core import project
    from haop.system import privileges

    if as_root and os.geteuid() == 0 and (owner := privileges.controlling_user(root := project.find(folder(ctx)))):
        with owner.files():
            loaded = project.load(root)
            _refuse_copied_folder(ctx, loaded)
            return loaded
    loaded = _read(enter_project(ctx), reads).project
    _warn_of_broken_folder(loaded)
    _require_cluster_if_needed(ctx, loaded)
    _refuse_copied_folder(ctx, loaded)
    return loaded


def enter_project(ctx: typer.Context) -> Path:
    """Return the project folder, after restoring a lost state directory. Root switches to its owner, and says so."""
    from haop.core import project
    from haop.core.operations import lost_state_directory
    from haop.core.project import private_folder

    if stack := open_file_stack(ctx):
        raise Refused(
            f"{stack.member.name} has only snapshots, so haop {_command(ctx)} does not work for it",
            hint=Hint("to get its files back: haop restore file PATH", "restore"),
        )
    root = project.find(folder(ctx))
    become_owner(root, (root / project.CONFIG).resolve())
    private_folder.separate_copy(root)
    if "reports lost state" not in _policy(ctx).traits:
        lost_state_directory.refill(root)
    return root


def lead_out(ctx: typer.Context, error: HaopError) -> None:
    """Replace a hint whose command would be refused, because this one has left its work unfinished.

    Also one about a parameter that is a key of another table. A refusal may be about a key that is not applied.
    """
    if not (project := ctx.meta.get(_PROJECT)):
        return
    from haop.core.project import CONFIG, unfinished
    from haop.model.config.reading import stray_key_hint

    if isinstance(error, SettingsRejected) and error.unknown_parameter:
        error.hint = stray_key_hint(project.root / CONFIG, key=error.unknown_parameter) or error.hint
    if isinstance(error, ConnectionFailed) and not error.hint:
        error.hint = "to see which server fails: haop status; then repeat the command"
    with suppress(OSError):
        error.hint = unfinished.usable_hint(project, error.hint)
        if isinstance(error, Refused):
            _warn_of_differences(ctx, project)


def _read(root: Path, reads: Reads, *, has_data: bool = True) -> DesiredConfiguration:
    from haop.core.operations import desired_configuration

    opened = desired_configuration.applied_project(root)
    if reads is Reads.FOLDER_IF_LOST:
        reads = (
            Reads.FOLDER_IF_VALID
            if desired_configuration.differs(opened) and _has_lost_its_nodes(opened)
            else Reads.APPLIED
        )
    if reads is Reads.APPLIED or (reads is Reads.FOLDER_IF_VALID and desired_configuration.problem(opened)):
        return desired_configuration.DesiredConfiguration(opened, {})
    return desired_configuration.read(opened, has_data=has_data)


def _refuse_copied_folder(ctx: typer.Context, project: Project, *, is_changing: bool = False) -> Path | None:
    """Refuse a command that acts on the cluster, if the folder is a copy. Return the main folder, if it was found."""
    policy = _policy(ctx)
    if not (is_changing or policy.needs_main_folder(ctx.params)):
        return None
    from haop.cli.copied_folder import require_main_folder

    destroys = policy.destroys_with(ctx.params) or bool(ctx.params.get("prune"))
    return require_main_folder(project, _command(ctx), destroys=destroys)


def _has_lost_its_nodes(project: Project) -> bool:
    from haop.core.cluster import Cluster
    from haop.model.service import State

    runtime = Cluster.of(project).runtime
    return all(runtime.state(node.name).state in {State.ABSENT, State.UNKNOWN} for node in project.spec.nodes)


def _provide_stack(cluster: Cluster) -> None:
    """Render `stack/` again if the cluster is down, and its folder differs from the applied configuration.

    After `haop down`, Compose creates each container from `stack/` once a command needs it.
    """
    from haop.cli.dialogue import Terminal
    from haop.core.operations import desired_configuration, render
    from haop.core.project import guard_hold

    project = cluster.project
    if (
        cluster.deployment.has_service_network
        and desired_configuration.differs(project)
        and guard_hold.down_since(project)
    ):
        render.refresh(cluster, Terminal())


def _warn_of_differences(ctx: typer.Context, project: Project) -> None:
    """Warn once for each command of edits that are not applied: the operator may expect them to count."""
    from haop.cli.output.console import warn
    from haop.core.operations import desired_configuration
    from haop.core.project import unfinished

    if not (ctx.meta.get(_HAS_WARNED) or desired_configuration.problem(project)):
        ctx.meta[_HAS_WARNED] = True
        for finding in desired_configuration.findings(project):
            warn(finding.message, unfinished.usable_hint(project, finding.hint))


def _warn_of_broken_folder(project: Project) -> None:
    from haop.core.operations import desired_configuration

    if error := desired_configuration.problem(project):
        from haop.cli.output.console import warn

        applied_to = f"that the last haop up applied to {project.spec.name}"
        warn(f"{error.message}; this command uses the configuration {applied_to}", error.hint)


def _announce(wanted: DesiredConfiguration, *, ends_with_status: bool) -> None:
    from haop.cli.dialogue import Terminal

    terminal = Terminal()
    if wanted.changes:
        terminal.announce("changes since the last haop up, which this command takes from the folder:")
    for key, change in wanted.changes.items():
        terminal.announce(f"  {key}: {change}")
    if not ends_with_status:
        for finding in wanted.overruled:
            terminal.warn(finding.message, finding.hint)


def _require_allowed(ctx: typer.Context, project: Project, changing: str | None, locking: Policy | None) -> None:
    from haop.core.project import unfinished

    command, policy = changing or str(ctx.info_name), _policy(ctx)
    ctx.meta[_PROJECT] = project
    if "ignores unfinished work" not in policy.traits:
        subcommand = [_command(ctx)] if " " in _command(ctx) else []
        unfinished.require_allowed(project, command, *subcommand, changing=bool(changing))
    if project.spec.follows and "follower" not in policy.also_on:
        hint = "run it on the machine that takes the writes; to take them here: haop promote"
        unfinished.require_allowed(project, command, changing=True)  # a promotion that has begun
        raise Refused(f"this cluster follows another machine, so haop {_command(ctx)} does not work here", hint=hint)
    _require_cluster_if_needed(ctx, project)
    if project.is_state_directory_foreign:
        raise Refused(
            f"the cluster's records in {project.state_directory} belong to another user",
            hint="take them over: haop join",
        )
    if project.is_state_directory_inaccessible and (
        (locking and "creates state directory" not in locking.traits) or "steers guard" in policy.traits
    ):
        from haop.clients.docker import engine

        engine.connect().close()  # the usual cause is that this user may not use Docker
        raise Refused(
            f"you may not enter {project.state_directory}, which has the cluster's records",
            hint="join the group of Docker's socket, and log in again: sudo usermod -aG docker $USER",
        )


def _require_cluster_if_needed(ctx: typer.Context, project: Project) -> None:
    if (container := project.spec.container) and "protected container" not in _policy(ctx).also_on:
        raise Refused(container.needs_cluster(f"haop {_command(ctx)}"))


def _policy(ctx: typer.Context) -> Policy:
    return Policy.of(ctx.command.callback)


def _command(ctx: typer.Context) -> str:
    return ctx.command_path.partition(" ")[2]
