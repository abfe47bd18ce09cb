"""The values of options: durations, moments, choices in any case, and `~` in paths."""

import os
from typing import TYPE_CHECKING, Any

from typer.models import TyperPath

from haop.errors import Refused

if TYPE_CHECKING:
    from datetime import datetime


def duration(option: str, text: str) -> float:
    """Return the value of an option that is a duration, in seconds.

    Raises:
        Refused: it cannot be read.
    """
    from haop.model.values import parse_duration

    try:
        return parse_duration(text)
    except ValueError as error:
        raise Refused(f"{option}: {error}") from error


def moment(option: str, text: str, *, ages: bool = False) -> datetime:
    """Return the value of an option that is a moment.

    Prints it to standard error, so that the user sees what was understood.

    Args:
        option: its name.
        text: its value.
        ages: a duration needs no "ago".

    Raises:
        Refused: it cannot be read, or can mean two moments.
    """
    from haop.cli.output.console import ERR
    from haop.model.moments import format_moment, parse_moment
    from haop.model.text import shortened
    from haop.system.clock import SYSTEM_CLOCK

    now = SYSTEM_CLOCK.now()
    try:
        found = parse_moment(text, now.replace(microsecond=now.microsecond // 1000 * 1000), ages=ages)
    except ValueError as error:
        hint = "it also takes an age, such as 10min, 12h or 90d" if ages else None
        raise Refused(f"{option}: {error}", hint=hint) from error
    ERR.print(f"{option} {shortened(text, 60)} is {format_moment(found)}", markup=False, soft_wrap=True)
    return found


class _HomePath(TyperPath):
    """A path that may begin with `~`: the shell leaves that in `--output=~/drill.html` and between quotes."""

    def convert(self, value: Any, param: Any, ctx: Any) -> Any:
        return super().convert(os.path.expanduser(value), param, ctx)  # noqa: PTH111 - Path's raises for an unknown user


def read_leniently(command: Any) -> None:
    """Let a command and all below it take choices in any case, and `~` in paths."""
    for parameter in command.params:
        if hasattr(parameter.type, "case_sensitive"):
            parameter.type.case_sensitive = False
        elif isinstance(parameter.type, TyperPath):
            strict, parameter.type = parameter.type, _HomePath()
            vars(parameter.type).update(vars(strict))
    for below in getattr(command, "commands", {}).values():
        read_leniently(below)
