"""The lists of commands in `--help`: by task, and with whole sentences."""

import sys
from collections.abc import Iterable
from typing import Any

from typer.core import TyperGroup

from haop.cli import habits

TASKS = {
    "The main job": ("init", "up", "status", "drill", "logs"),
    "Connect": ("psql", "dsn"),
    "Find out what is wrong": ("doctor", "explain", "events", "check", "report"),
    "Stop and maintain": ("down", "restart", "switchover", "upgrade", "render"),
    "After a failure": ("failover", "rejoin", "rebuild", "salvage", "acknowledge"),
    "Back up and restore": ("backup", "restore", "restore-point", "copy"),
    "Automatic failover and alerts": ("guard", "notify", "metrics"),
    "A second machine": ("follow", "promote"),
    "Move in and out": ("adopt", "move", "join", "export"),
}
_OTHER = "Other commands"


class Group(TyperGroup):
    """A command with subcommands. Their summaries wrap, where typer would cut them."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the first sentence of each command's help; those of `haop` itself by task."""
        summaries = {name: each.get_short_help_str(sys.maxsize) for name, each in self.commands.items()}
        width = max(map(len, summaries))
        for title, names in ({"Commands": summaries} if ctx.parent else _by_task(summaries)).items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summaries[name]) for name in names if name in summaries])


class HabitGroup(Group):
    """Names haop's form of a command that it does not have."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if not ctx.resilient_parsing and (error := habits.unknown_command(ctx, args[0], self.commands)):
            raise error
        return super().resolve_command(ctx, args)


def _by_task(names: Iterable[str]) -> dict[str, tuple[str, ...]]:
    return {**TASKS, _OTHER: tuple(name for name in names if not any(name in task for task in TASKS.values()))}
