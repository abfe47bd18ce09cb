"""Shared by the commands: options, and the folder in which they run."""

import os
import stat
from pathlib import Path
from typing import Annotated, cast

import typer
from typer.models import ArgumentInfo, OptionInfo

from haop.errors import Refused
from haop.system.files import file_type

JsonOption = Annotated[bool, typer.Option("--json", help="Print only JSON on standard output.")]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
DryRunOption = Annotated[bool, typer.Option("--dry-run", help="Show the plan, change nothing.")]


def _complete_node(ctx: typer.Context, incomplete: str) -> list[str]:
    """Return node names for shell completion; none if no project can be read."""
    from haop.core import project

    try:
        spec = project.load_folder(Path(ctx.find_root().params.get("folder") or Path())).spec
    except Exception:  # noqa: BLE001 - the shell would show the traceback in the middle of the command line
        return []
    return [node.name for node in spec.nodes if node.name.startswith(incomplete)]


def node_argument(description: str, *, optional: bool = False, many: bool = False) -> ArgumentInfo:
    """Return an argument that is a node's name, with shell completion."""
    metavar = "[NODE]..." if many else "[NODE]" if optional else "NODE"
    return cast("ArgumentInfo", typer.Argument(metavar=metavar, help=description, autocompletion=_complete_node))


def node_option(description: str) -> OptionInfo:
    """Return an option that takes a node's name, with shell completion."""
    return cast("OptionInfo", typer.Option(metavar="NODE", help=description, autocompletion=_complete_node))


ToOption = Annotated[str | None, node_option("Standby to promote; default: the most advanced.")]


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
    """Return the folder of the global option -C.

    Raises:
        Refused: there is no such folder.
    """
    path: Path = ctx.find_root().obj
    try:
        exists = stat.S_ISDIR(file_type(path))
    except OSError as error:
        raise Refused(f"cannot read {path}: {error.strerror}") from error
    if not exists:
        raise Refused(f"folder {path} does not exist")
    return path
