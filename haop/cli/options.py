"""Shared by the commands: options, and opening the project."""

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer
from typer.models import ArgumentInfo, OptionInfo

from haop.errors import BadConfiguration, HaopError, Refused, SettingsRejected

if TYPE_CHECKING:
    from haop.cluster import Cluster
    from haop.project import Project

JsonOption = Annotated[bool, typer.Option("--json", help="Print only JSON on standard output.")]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
DryRunOption = Annotated[bool, typer.Option("--dry-run", help="Show the plan, change nothing.")]

# The commands that only look, and those for an emergency.
_WORK_FROM_APPLIED = {
    "status", "check", "doctor", "logs", "events", "metrics", "dsn", "psql", "failover", "down", "acknowledge",
    "guard status", "guard pause", "guard resume", "guard stop", "backup list", "salvage list", "drill list",
    "drill history", "drill show",
}  # fmt: skip
_ON_A_FOLLOWER = {
    "up", "down", "status", "render", "rebuild", "follow", "promote", "logs", "events", "psql", "dsn", "doctor",
    "report", "metrics", "notify", "guard", "salvage", "drill follower",
}  # fmt: skip
PROJECT = "haop.project"  # in the context's `meta`, once a command has opened its cluster
_STEER_THE_GUARD = {"guard pause", "guard resume", "guard stop"}


def _complete_node(ctx: typer.Context, incomplete: str) -> list[str]:
    """Node names for shell completion; none if no project can be read."""
    from haop import project

    try:
        spec = project.load(Path(ctx.find_root().params.get("folder") or Path())).spec
    except Exception:  # noqa: BLE001 - the shell would show the traceback in the middle of the command line
        return []
    return [node.name for node in spec.nodes if node.name.startswith(incomplete)]


def node_argument(description: str, *, optional: bool = False, many: bool = False) -> ArgumentInfo:
    """An argument that is a node's name, with shell completion."""
    metavar = "[NODE]..." if many else "[NODE]" if optional else "NODE"
    return cast("ArgumentInfo", typer.Argument(metavar=metavar, help=description, autocompletion=_complete_node))


def node_option(description: str) -> OptionInfo:
    """An option that takes a node's name, with shell completion."""
    return cast("OptionInfo", typer.Option(metavar="NODE", help=description, autocompletion=_complete_node))


ToOption = Annotated[str | None, node_option("Standby to promote; default: the most advanced.")]


def open_cluster(ctx: typer.Context, *, changing: str | None = None, replacing: bool = False) -> "Cluster":
    """The cluster of the project that contains the working folder.

    Args:
        ctx: the command's context.
        changing: the command, if it changes the cluster: it then holds the cluster's lock, except while it asks.
        replacing: it replaces the data of nodes that do not run; the guard is idle until there is a primary.

    Raises:
        Refused: another haop command, or the guard, is changing the cluster.
    """
    from haop.cli.copies import require_own_folder
    from haop.cluster import Cluster, command_lock
    from haop.project import unfinished

    project = load_project(ctx)
    command = changing or str(ctx.info_name)
    ctx.meta[PROJECT] = project
    unfinished.require_allowed(project, command, changing=bool(changing))
    if project.spec.follows and not {_command(ctx), _command(ctx).partition(" ")[0]} & _ON_A_FOLLOWER:
        hint = "run it on the machine that takes the writes; to take them here: haop promote"
        unfinished.require_allowed(project, command, changing=True)  # a promotion that has begun
        raise Refused(f"this cluster follows another machine, so haop {_command(ctx)} does not work here", hint=hint)
    if project.is_home_foreign:
        raise Refused(
            f"the cluster's records in {project.home} belong to another user", hint="take them over: haop join"
        )
    # `up` and `render` find out whether the cluster can have a home.
    if project.is_home_closed and (changing not in {None, "up", "render"} or _command(ctx) in _STEER_THE_GUARD):
        from haop.docker import engine

        engine.connect().close()  # the usual cause is that this user may not use Docker
        raise Refused(
            f"you may not enter {project.home}, which has the cluster's records",
            hint="join the group of Docker's socket, and log in again: sudo usermod -aG docker $USER",
        )
    cluster = Cluster.of(project)
    require_own_folder(cluster, _command(ctx), ctx.params)
    if changing:
        ctx.with_resource(command_lock.held(project, cluster.engine, changing, replacing=replacing))
        unfinished.require_allowed(project, command, changing=True)  # the last holder of the lock may have been killed
    return cluster


def lead_out(ctx: typer.Context, error: HaopError) -> None:
    """Replace a hint whose command would be refused, because this one has left its work unfinished.

    Also one about a parameter that is a key of another table.
    """
    if project := ctx.meta.get(PROJECT):
        from haop.model.config.reading import stray_key_hint
        from haop.project import CONFIG, unfinished

        if isinstance(error, SettingsRejected) and error.unknown_parameter:
            error.hint = stray_key_hint(project.root / CONFIG, key=error.unknown_parameter) or error.hint
        with suppress(OSError):
            error.hint = unfinished.leading_out(project, error.hint)


def load_project(ctx: typer.Context, *, as_root: bool = False, applied: bool = False) -> "Project":
    """The project that contains the working folder. Root switches to the project's owner, and prints that it does.

    Args:
        ctx: the command's context.
        as_root: the command stays root, because it changes the machine; the project is read with its owner's rights.
        applied: prefer the applied copy. Some commands use it anyway while `haop.toml` or `.env` cannot be used.

    Raises:
        Refused: there is no project, or its owner cannot run haop.
    """
    from haop import project
    from haop.system import privileges

    root = project.find(folder(ctx))
    if as_root and os.geteuid() == 0 and (owner := privileges.owner(root)):
        with owner.files():
            return project.load(root)
    become_owner(root, (root / project.CONFIG).resolve())
    if applied:
        return project.load_applied(root) or project.load(root)
    if _command(ctx) not in _WORK_FROM_APPLIED or ctx.params.get("fix"):
        return project.load(root)
    try:
        loaded = project.load(root)
        if loaded.applied.is_dir():
            loaded.secrets(exposed=True)
    except BadConfiguration as error:
        if not (fallback := project.load_applied(root)):
            raise
        from haop.cli.output.console import warn

        applied_to = f"that the last haop up applied to {fallback.spec.name}"
        warn(f"{error.message}; this command uses the configuration {applied_to}", error.hint)
        return fallback
    return loaded


def _command(ctx: typer.Context) -> str:
    return ctx.command_path.partition(" ")[2]


def become_owner(folder: Path, *more: Path) -> None:
    """Switch from root to the owner of the folder, and print that.

    A folder that does not exist yet has the owner of its closest existing parent.

    Raises:
        Refused: the owner cannot run haop, or a file in the folder belongs to another user.
    """
    from haop.system import privileges

    folder = next(parent for parent in (folder, *folder.parents) if os.path.exists(parent))  # noqa: PTH110 - any length
    if owner := privileges.become_owner(folder, *more):
        from haop.cli.output.console import ERR

        ERR.print(f"{folder} belongs to {owner}: running as {owner}, not as root", style="dim", soft_wrap=True)


def folder(ctx: typer.Context) -> Path:
    """The folder of the global option -C.

    Raises:
        Refused: there is no such folder.
    """
    path: Path = ctx.find_root().obj
    try:
        exists = path.is_dir()
    except OSError as error:
        raise Refused(f"cannot read {path}: {error.strerror}") from error
    if not exists:
        raise Refused(f"folder {path} does not exist")
    return path
