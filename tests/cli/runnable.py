"""The commands of haop, by name."""

import typer

from haop.cli.app import app
from tests.releases.names import commands

RUNNABLE = {
    name.removeprefix("haop "): command
    for name, command in commands(typer.main.get_command(app))
    if getattr(command, "invoke_without_command", True)
}
