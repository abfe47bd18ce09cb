"""Generates haop/cli/commands/__init__.py: the module of each command, so that haop imports only the one that it runs.

Run it after you add, move or remove a command, and before docs/commands.py: .venv/bin/python docs/command_index.py
"""

import pkgutil
import sys
from importlib import import_module
from pathlib import Path

import haop.cli
from haop.cli.app import commands_of
from haop.cli.help import by_task

PAGE = Path(__file__).parents[1] / "haop/cli/commands/__init__.py"
HEAD = '''\
"""The commands: each declares its `Policy`, parses its arguments, calls one operation, and prints the result.

A module's function `register` adds its commands to `haop`. Begin with `cluster.py`.
"""

# Written by docs/command_index.py. Do not edit: change a module's `register`, then run it again.
MODULES = {'''


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    modules, commands = {}, {}
    for module in pkgutil.walk_packages(haop.cli.__path__, "haop.cli."):
        if hasattr(import_module(module.name), "register"):
            commands |= (built := commands_of(module.name))
            modules |= dict.fromkeys(built, module.name)
    lines = (f'    "{name}": "{modules[name]}",' for names in by_task(commands).values() for name in names)
    return "\n".join([HEAD, *lines, "}\n"])


if __name__ == "__main__":
    sys.exit(main())
