"""`--help`: commands by task and with whole sentences, in lines that break no option and no command."""

import sys
from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any

from typer.core import TyperGroup

from haop.cli import habits
from haop.cli.policy import F
from haop.cli.screen import screen_width

_WIDEST = 80  # longer lines are hard to read

# typer vendors click, so these classes are reachable only through typer's own.
_ClickContext: Any = TyperGroup.context_class
_ClickFormatter: Any = _ClickContext.formatter_class


class Task(Enum):
    """The sections of `haop --help`, in their order."""

    STEPS = "Four steps for the database that you have"
    BACKUP = "Back up and restore"
    START = "Start a new cluster"
    CONNECT = "Connect"
    DIAGNOSE = "Find out what is wrong"
    MAINTAIN = "Stop and maintain"
    FAILURE = "After a failure"
    WATCH = "Automatic failover and alerts"
    OTHER = "Other commands"


def listed(task: Task, position: int) -> Callable[[F], F]:
    """Return a decorator that gives a command or a group of `haop` itself its place in `haop --help`."""

    def declare(function: F) -> F:
        vars(function)["listed"] = task, position
        return function

    return declare


def by_task(commands: Mapping[str, Any]) -> dict[Task, list[str]]:
    """Return the names of the commands of `haop` itself, for each task in their order."""
    places = {name: command.callback.listed for name, command in commands.items()}
    ordered = sorted(places, key=lambda name: (places[name][1], name))
    return {task: [name for name in ordered if places[name][0] is task] for task in Task}


class _ScreenFormatter(_ClickFormatter):  # type: ignore[misc]
    """Lets click write each paragraph as one line, and wraps it afterwards: click breaks at every hyphen."""

    def __init__(self, columns: int) -> None:
        super().__init__(width=sys.maxsize)
        self._columns = columns

    def getvalue(self) -> str:
        from haop.model.wrapping import wrap

        return wrap(super().getvalue(), self._columns, hang=0)


class _Context(_ClickContext):  # type: ignore[misc]
    def make_formatter(self) -> Any:
        width = None if self.terminal_width else screen_width(sys.stdout)
        return _ScreenFormatter(min(width, _WIDEST)) if width else super().make_formatter()


class Group(TyperGroup):
    """A command with subcommands. Their summaries wrap, where typer would cut them."""

    context_class = _Context

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Return the subcommand, with this group's layout of the help."""
        if command := super().get_command(ctx, cmd_name):
            command.context_class = _Context
        return command

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the first sentence of each command's help; those of `haop` itself by task."""
        summaries = {name: each.get_short_help_str(sys.maxsize) for name, each in self.commands.items()}
        width = max(map(len, summaries))
        sections = {"Commands": [*summaries]}
        if not ctx.parent:
            sections = {task.value: names for task, names in by_task(self.commands).items()}
        for title, names in sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summaries[name]) for name in names])


class HabitGroup(Group):
    """Names haop's form of a command that it does not have."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if not ctx.resilient_parsing and (error := habits.unknown_command(ctx, args[0], self.commands)):
            raise error
        return super().resolve_command(ctx, args)
