"""Generates docs/commands.md from the output of `haop COMMAND --help`.

Run it after a change to a command: .venv/bin/python docs/commands.py
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import typer.main

from haop.cli.app import app

PAGE = Path(__file__).with_name("commands.md")
WIDTH = 100

HEAD = """\
# Commands

<!-- Written by docs/commands.py. Do not edit: change the command's help, then run it again. -->

The output of `haop COMMAND --help` for every command. Commands work in any subfolder of the project, or from anywhere
with `-C DIR` before the command: `haop -C shop status`. Commands that change something are recorded in `haop events`,
and ask before a change that can do harm (`--yes` skips the question). Only one of them runs at a time: a second one is
refused, with the user, command and start time of the first.

Programs should read `--json`. Its first key is `schema`, such as `haop.status/1`; the number changes when a key changes
its meaning. The text output may change at any time.

After an error or Ctrl-C, the document is `haop.error/1`, with `error` (the message), `hint` and `exit_code`. A command
prints one document only: `haop check` adds these three keys to its own, and a series of drills prints its results
so far. `haop logs` and `haop events` print one document a line, and an error as their last line.
"""


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    helps = [*_help_texts(typer.main.get_command(app), None, "haop")]
    rows = "\n".join(f"| [{name}](#{name.replace(' ', '-')}) | {_summary(text)} |" for name, text in helps)
    sections = (f"\n## {name}\n\n```text\n{text}\n```" for name, text in helps)
    return "\n".join([HEAD, "| command | what it does |\n|---|---|", rows, *sections]) + "\n"


def _summary(text: str) -> str:
    """The first paragraph of a help text, after its usage, in one line."""
    return " ".join(text.split("\n\n")[1].split())


def _help_texts(command: Any, parent: Any, name: str) -> Iterator[tuple[str, str]]:
    """Each command's full name and its help, a group's before those of its commands."""
    # The output must not depend on the caller's terminal.
    shape = {**command.context_settings, "terminal_width": WIDTH, "max_content_width": WIDTH, "color": False}
    context = command.context_class(command, info_name=name, parent=parent, **shape)
    text = "\n".join(line.rstrip() for line in command.get_help(context).splitlines())
    yield context.command_path, re.sub(r"\n{3,}", "\n\n", text).strip()
    for child, below in getattr(command, "commands", {}).items():
        if not below.hidden:
            yield from _help_texts(below, context, child)


if __name__ == "__main__":
    sys.exit(main())
