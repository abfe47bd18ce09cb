"""Generates docs/commands.md from the output of `haop COMMAND --help`.

Run it after a change to a command: .venv/bin/python docs/commands.py
"""

import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import typer.main

from haop.cli.app import app

PAGE = Path(__file__).with_name("commands.md")
WIDTH = 100

HEAD = """\
# Commands

<!-- Written by docs/commands.py. Do not edit: change the command's help, then run it again. -->

This page has each command's `--help`. Options that many commands share are explained once, and otherwise only named
after "Usage". The glossary tells [similar commands](glossary.md#similar-commands) apart.

Commands work in any subfolder of the project, or from anywhere
with `-C DIR` before the command: `haop -C shop status`. Commands that change something are recorded in `haop events`,
and ask before a change that can do harm. `--yes` or `-y` skips the question, and `--dry-run` shows the plan and
changes nothing. Only [one of them runs at a time](troubleshooting.md#two-commands-at-once).

Programs should use `--json`, which prints only JSON on standard output. Its first key is `schema`, such as
`haop.status/1`; the number changes when a key changes its meaning. The text output may change at any time.

After an error or Ctrl-C, the document is `haop.error/1`, with `error` (the message), `hint` and `exit_code`. A command
prints one document only: `haop check` adds these three keys to its own, and a series of drills prints its results
so far. `haop logs` and `haop events` print one document a line, and an error as their last line.
"""
# The options that HEAD explains. One with another text stays in its command's list.
COMMON = {
    "--dry-run": r"--dry-run +Show the plan, change nothing\.",
    "--yes": r"-y, --yes +Do not ask for confirmation\.",
    "--json": r"--json +Print only JSON on standard output\.",
}
# These commands refer to another one for the options that they share with it.
OPTIONS_AS_IN = {
    "haop drill run": "haop drill failover",
    "haop drill restore": "haop drill failover",
    "haop drill suite": "haop drill failover",
    "haop copy": "haop restore cluster",
    "haop restore table": "haop restore cluster",
    "haop restore file": "haop restore cluster",
    "haop restore machine": "haop restore cluster",
}


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    helps = {name: _shortened(name, text) for name, text in _help_texts(typer.main.get_command(app), None, "haop")}
    return "\n".join([HEAD, _go_to("haop", helps), *(_section(name, helps) for name in helps)]) + "\n"


def _go_to(group: str, helps: Mapping[str, str]) -> str:
    below = sorted(name for name in helps if name.rpartition(" ")[0] == group)
    links = (f"[{name.split()[-1]}](#{name.replace(' ', '-')})" for name in below)
    return f"Go to: {', '.join(links)}."


def _shortened(name: str, text: str) -> str:
    """Without what the page says elsewhere."""
    text = re.sub(r"\n  -h, --help .*", "", text)
    for option, line in COMMON.items():
        text, found = re.subn(rf"(?m)\n  {line}$", "", text)
        if found:
            text = text.replace("[OPTIONS]", f"[{option}] [OPTIONS]", 1)
    if not _options(text):
        text = text.replace(" [OPTIONS]", "", 1)
    # An example of the bare command, or with common options only, repeats the usage line.
    return re.sub(rf"\n\n  Examples:(\n    {name}( ({'|'.join(COMMON)}))*)+(?=\n\n|$)", "", text)


def _section(name: str, helps: Mapping[str, str]) -> str:
    text, reference = helps[name], ""
    if name != "haop" and "\nCommands:\n" in text:  # each of them follows, with its summary
        text, reference = re.sub(r"\n\nCommands:(\n .*)+", "", text), f"\n\n{_go_to(name, helps)}"
    if other := OPTIONS_AS_IN.get(name):
        theirs = [option.split() for option in _options(helps[other])]
        shared = [option for option in _options(text) if option.split() in theirs]
        for option in shared:
            text = text.replace(option, "")
        names = ", ".join(f"`{re.findall(r'--[a-z-]+', option)[0]}`" for option in shared)
        reference = f"\n\nIt also takes these options of [{other}](#{other.replace(' ', '-')}): {names}."
    text = re.sub(r"\n\nOptions:(?!\n )", "", text)
    return f"\n## {name}\n\n```text\n{text}\n```{reference}"


def _options(text: str) -> list[str]:
    """The lines of each option in a command's help."""
    return re.findall(r"\n  -.*(?:\n   +.*)*", text.partition("\nOptions:")[2])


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
