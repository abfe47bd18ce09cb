"""What people type from the habit of `docker compose`: other names of commands, and hints for what haop lacks."""

from collections.abc import Callable, Container, Mapping, Sequence
from typing import Any

import typer

from haop.cli.policy import F
from haop.errors import Refused

# typer vendors click, so its exception classes are reachable only through typer's own.
UsageError: Any = typer.BadParameter.__base__

ANY_OPTION = "-*"
_FOLDER = "name the folder of haop.toml and .env instead: haop -C DIR status"
ONE_NODE = "for one node: haop restart NODE"
_COLOUR = "to turn colours off: NO_COLOR=1 haop logs"
TIMEOUT = "omit it: each step has a deadline of its own"
PRUNE = "to remove what haop.toml no longer lists, with its data: haop up --prune"
IMAGES = "haop up pulls and builds the images that are missing, and no others"
_START = f"to start every node that is stopped: haop up; {ONE_NODE}"
_STOP = f"to stop the whole cluster and keep its data: haop down; {ONE_NODE}"
_EXEC = "for SQL on a node: haop psql NODE; to see the nodes: haop status"
DRILL = "to rehearse the failure of a node: haop drill list"

# The commands and options of `haop` itself that do not exist. A command names its own with `hints`.
_OF_HAOP = {
    "start create unpause": _START,
    "stop": _STOP,
    "kill": DRILL,
    "pause": "to pause automatic failover: haop guard pause",
    "rm": "to stop the cluster: haop down; to delete its data as well: haop down --volumes",
    "exec run attach shell sh bash": _EXEC,
    "cp": "to run a file: haop psql < FILE; to copy a table, use \\copy in: haop psql",
    "config convert": "the configuration is haop.toml; to check it and stack/: haop render --check",
    "build pull images": IMAGES,
    "top stats watch": "haop status --watch",
    "ls": "haop list",
    "wait health volumes": "haop status",
    "port": "the address for applications: haop dsn; that of each node: haop status",
    "scale": "add or remove a [[nodes]] table in haop.toml, then: haop up --prune",
    "changes": "to list drops, truncations, and large deletes and updates: haop backup changes",
    "reload": "to apply haop.toml and .env: haop up",
    "compose docker": "omit that word, as in: haop up",
    "-f --file -p --project-name --project-directory --env-file --profile": _FOLDER,
    "--ansi --no-ansi --no-color": _COLOUR,
    "--progress": "for less output: haop -q up",
    "--json": "put it after the command: haop status --json",
    "-V": "haop version",
}


def hints(by_words: Mapping[str, str]) -> Callable[[F], F]:
    """Return a decorator that gives a command or a group hints for the options and subcommands that it lacks.

    A key has one or more of them, with spaces in between. The key "" stands for a surplus argument, and
    `ANY_OPTION` for each option without another hint.
    """

    def declare(function: F) -> F:
        vars(function)["hints"] = by_words
        return function

    return declare


def translate(words: Sequence[str]) -> list[str]:
    """Return a command and its arguments, in haop's own words.

    >>> translate(["ps", "--json"]), translate(["help", "up"])
    (['status', '--json'], ['up', '--help'])
    """
    first, *rest = words
    if first == "help":
        return [*(translate(rest) if rest else ()), "--help"]
    return ["status" if first == "ps" else first, *rest]


def unknown_command(ctx: Any, name: str, known: Container[str]) -> Refused | None:
    """Return the error that names haop's form of a command; None if the command exists, or has no such form."""
    hint = _hint(ctx, name) if name and name not in known else None
    return Refused(f"there is no command '{name}'", hint=hint) if hint else None


def misuse(error: Any) -> Refused | None:
    """Return an error that names haop's form of an unknown option or a surplus argument; None if there is none."""
    if (ctx := error.ctx) is None:
        return None
    hint = None
    if type(error) is UsageError:
        hint = _hint(ctx, "")
    elif (option := getattr(error, "option_name", None)) and option not in _options(ctx):
        hint = _hint(ctx, option) or _general_hint(ctx, option) or _hint(ctx, ANY_OPTION)
    return Refused(error.format_message(), hint=hint) if hint else None


def _hint(ctx: Any, word: str) -> str | None:
    by_words = getattr(ctx.command.callback, "hints", {}) if ctx.parent else _OF_HAOP
    return next((hint for words, hint in by_words.items() if word in words.split(" ")), None)


def _general_hint(ctx: Any, option: str) -> str | None:
    if option in _options(ctx.find_root()):
        return f"put it before the command: haop {'-C DIR' if option == '-C' else option} {_words(ctx)}"
    return _COLOUR if option == "--no-color" else None


def _options(ctx: Any) -> set[str]:
    return {option for parameter in ctx.command.params for option in parameter.opts}


def _words(ctx: Any) -> str:
    """Return the command, without the program's name."""
    return f"{_words(ctx.parent)} {ctx.info_name}".strip() if ctx.parent else ""
