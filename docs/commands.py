"""Generates docs/commands.md: one line for each command, in the order of `haop --help`.

Run it after a change to a command: .venv/bin/python docs/commands.py
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import typer.main

from haop.cli.app import app
from haop.cli.help import by_task

PAGE = Path(__file__).with_name("commands.md")

HEAD = """\
# Commands

<!-- Written by docs/commands.py. Do not edit: change the command's help, then run it again. -->

**`haop COMMAND --help` prints a command's description, options, exit codes and examples.**

Commands work in any subfolder of the project, or from anywhere with `-C DIR` before the command: `haop -C shop status`.
Commands that change something are recorded in `haop events`, and ask before a change that can do harm. `--yes` or `-y`
skips the question. Only one of them runs at a time (`haop explain two-commands-at-once`).

These commands take `--dry-run`, which shows the plan and changes nothing: {dry_runs}.
`haop upgrade` has `--check` instead.

`haop ps`, `haop up -d --wait`, `haop down -v` and `haop logs -f -t --tail 20 db1` work as in `docker compose`. For the
other commands and options of Compose, the error names what to use instead."""
TAIL = """\
## Exit codes

| code | meaning |
|---|---|
{exit_codes}

## JSON

Programs should use `--json`, which prints only JSON on standard output. Its first key is `schema`, such as
`haop.status/1`; the number changes when a key changes its meaning. The text output may change at any time.

After an error or Ctrl-C, the document is `haop.error/1`, with `error` (the message), `hint` and `exit_code`. A command
prints one document only: `haop check` adds these three keys to its own, and a series of drills prints its results
so far. `haop logs` and `haop events` print one document a line, and an error as their last line.
"""


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    root: Any = typer.main.get_command(app)
    parts = [HEAD.format(dry_runs=", ".join(f"`{name}`" for name in _with_dry_run("haop", root)))]
    for task, names in by_task(root.commands).items():
        rows = (row for name in names for row in _rows(f"haop {name}", root.commands[name]))
        parts += [f"## {task.value}", "\n".join(["| command | what it does |\n|---|---|", *rows])]
    codes = re.findall(r"(?m)^ *(\d+)  (.+)$", root.epilog)
    tail = TAIL.format(exit_codes="\n".join(f"| {code} | {meaning} |" for code, meaning in codes))
    return "\n\n".join([*parts, tail])


def _with_dry_run(name: str, command: Any) -> Iterator[str]:
    """Yield the names of a command and of its subcommands, if they take `--dry-run`."""
    if not command.hidden and any("--dry-run" in parameter.opts for parameter in command.params):
        yield name
    for child, below in getattr(command, "commands", {}).items():
        yield from _with_dry_run(f"{name} {child}", below)


def _rows(name: str, command: Any) -> Iterator[str]:
    """Yield the row of a command, and then the rows of its subcommands."""
    if command.hidden:
        return
    if not command.no_args_is_help:  # otherwise it is only the name of a group
        yield f'| <a id="{name.replace(" ", "-")}"></a>`{name}` | {command.get_short_help_str(sys.maxsize)} |'
    for child, below in getattr(command, "commands", {}).items():
        yield from _rows(f"{name} {child}", below)


if __name__ == "__main__":
    sys.exit(main())
