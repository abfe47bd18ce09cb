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

This page has the help that `-h` or `--help` prints for each command. The glossary tells
[similar commands](glossary.md#similar-commands) apart.

Commands work in any subfolder of the project, or from anywhere
with `-C DIR` before the command: `haop -C shop status`. Commands that change something are recorded in `haop events`,
and ask before a change that can do harm (`--yes` skips the question). Only
[one of them runs at a time](troubleshooting.md#two-commands-at-once).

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
    commands = sorted({name.split()[1] for name, _ in helps[1:]})
    links = ", ".join(f"[{name}](#haop-{name})" for name in commands)
    sections = (f"\n## {name}\n\n```text\n{_without_help_option(text)}\n```" for name, text in helps)
    return "\n".join([HEAD, f"Go to: {links}.", *sections]) + "\n"


def _without_help_option(text: str) -> str:
    """Every command has that option, so the head of the page names it once."""
    text = re.sub(r"\n  -h, --help .*", "", text)
    return re.sub(r"\n\nOptions:(?!\n )", "", text)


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
