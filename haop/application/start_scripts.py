"""Finds the Compose files with which a folder's scripts start a stack. No script is run.

One reading serves shell, make, just, Task, npm and systemd: a variable stands for each value that it is given anywhere
in its file, or in `.env`.
"""

import json
import os
import re
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from haop.model import saved_text

_SECONDS, _DEPTH, _ENTRIES, _FILE_BYTES, _LINE_LENGTH, _EXPANSIONS = 5.0, 3, 2000, 2**19, 2000, 100
_SKIPPED_FOLDERS = {".git", ".haop", ".venv", "venv", "node_modules", "vendor", "site-packages", "__pycache__"}
_SCRIPT = re.compile(
    r"(?i)[^.]+|(makefile|justfile|taskfile)\..+|\.(justfile|envrc|env)|(package|composer)\.json"
    r"|.+\.(sh|bash|zsh|ksh|fish|command|ps1|bat|cmd|mk|make|just|service|cron)"
)
_PROSE = {"README", "INSTALL", "CHANGELOG", "NOTES", "TODO"}
_ASSIGNMENT = re.compile(
    r"""(?:^|;|&&|\|\||\bthen\b|\belse\b|\)\s)\s?(?:(?:export|local|readonly|declare(?: -\w+)?|override|set) )?"""
    r"""\$?([A-Za-z_][\w-]*) ?(\+=|[:?]{0,2}=|: ) ?([^;]*)"""
)
_REFERENCE = re.compile(
    r"\$\{(?P<braces>\w+)(?:\[[@*]\]|:?[-=](?P<default>[^{}]*))?\}|\$\((?P<make>[\w-]+)\)|\$(?P<shell>\w+)"
    r"|\{\{ ?\.?(?P<template>[\w-]+) ?\}\}|%(?P<batch>\w+)%"
)
_COMPUTED = re.compile(r"\$\([^()]*\)|\$\{[^{}]*\}|\{\{[^{}]*\}\}|`[^`]*`|%h")
_UNKNOWN = "\0"  # in place of a value that only a run of the script would show
_COMMAND = re.compile(rf"""(?i)(?:compose(?:\.exe)?|{_UNKNOWN})["']? (?=["']?[-{_UNKNOWN}])([^;&|]*)""")
_COMPOSE_FILE = re.compile(r"""\bCOMPOSE_FILE ?(?:[:?]?=|: ) ?("[^"]*"|'[^']*'|[^ "']+)""")
_WORD = re.compile(r"""(?:"[^"]*"|'[^']*'|[^ "'])+""")
_OPTION = re.compile(r"(-[fp]|--(?:file|project-name|project-directory|env-file|profile|progress|ansi|parallel))=?(.*)")
_STARTS_NOTHING = {
    "build",
    "config",
    "cp",
    "down",
    "exec",
    "images",
    "kill",
    "logs",
    "ps",
    "pull",
    "push",
    "rm",
    "stop",
}


@dataclass(frozen=True, slots=True)
class ComposeCall:
    """A command of Compose that may create containers."""

    script: Path
    files: tuple[str, ...]  # absolute
    project: str = ""  # of --project-name


def compose_calls(folder: Path, expected: Sequence[str] = ()) -> Iterator[ComposeCall]:
    """Yield the Compose commands of the scripts in and around a Compose project's folder, the nearest first.

    Files that do not exist are left out of a call, unless they are `expected`.
    """
    top = next((each for each in (folder, *folder.parents[:2]) if os.path.lexists(each / ".git")), folder)
    deadline = time.monotonic() + _SECONDS
    env = _command_lines(folder / ".env")
    for script in _scripts([folder, top], deadline):
        lines = _command_lines(script)
        variables = _variables([*env, *lines])
        folders = [*(each for each in script.parents if each.is_relative_to(top)), folder]
        for line in lines:
            if time.monotonic() > deadline:
                return
            for names, project in _named_files(line, variables):
                found = (_resolve_file(name, folders, expected) for name in names)
                if files := tuple(dict.fromkeys(filter(None, found))):
                    yield ComposeCall(script, files, project)


def _scripts(folders: Sequence[Path], deadline: float) -> Iterator[Path]:
    """Yield the files in and below the folders that may be scripts, until the deadline.

    The search is breadth first, so that a large folder of data cannot use up the time before the scripts are read.
    """
    waiting = deque((folder, 0) for folder in dict.fromkeys(folders))
    while waiting and time.monotonic() < deadline:
        folder, depth = waiting.popleft()
        with suppress(OSError), os.scandir(folder) as listing:  # a container's user may own it
            entries = {entry.name: entry for entry in islice(listing, _ENTRIES)}
            if entries.keys() & {"PG_VERSION", "haop.toml", "haop.toml.undone"}:
                continue
            for name, entry in sorted(entries.items()):
                if entry.is_dir(follow_symlinks=False):
                    if depth < _DEPTH and name not in _SKIPPED_FOLDERS and folder / name not in folders:
                        waiting.append((folder / name, depth + 1))
                elif _SCRIPT.fullmatch(name) and name not in _PROSE:
                    yield folder / name


def _command_lines(script: Path) -> list[str]:
    """Return a script's whole commands, without comments or extra spaces; none if it is unrelated to Compose."""
    text = _read_script(script)
    if "\0" in text or not re.search(r"(?i)compose|\.ya?ml", text):
        return []
    if script.suffix == ".json":
        with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):
            text = "\n".join(map(str, json.loads(text)["scripts"].values()))
    text = "\n".join(" ".join(line.split()) for line in text.splitlines())
    text = re.sub(r"(?m)(^@?| )#.*", "", text)
    text = re.sub(r"(\\| [`^])\n+|\n(?=--?[a-z])", " ", text)  # YAML continues a line without a sign
    text = re.sub(r'"(\$\{\w+\[@\]\})"', r"\1", text)  # several words in spite of the quotes
    text = re.sub(r"=\(((?:[^()]|\([^()]*\)){0,2000})\)", lambda array: "=" + array[1].replace("\n", " "), text)
    return [" ".join(line.split()) for line in text.splitlines() if len(line) <= _LINE_LENGTH]


def _read_script(script: Path) -> str:
    content = b""
    with suppress(OSError):
        if script.is_file() and script.stat().st_size <= _FILE_BYTES:
            content = script.read_bytes()
    return saved_text.decode(content, "replace")


def _variables(lines: Sequence[str]) -> dict[str, list[str]]:
    variables: dict[str, list[str]] = {}
    for line in lines:
        for name, operator, written in _ASSIGNMENT.findall(line):
            value = re.sub(r"""^(["'])((?:(?!\1).)*|\$\(.*)\1$""", r"\2", written.strip())
            values = variables.setdefault(name, [])
            former = values[-1] if values else ""
            if operator == "+=":
                value = f"{former} {value}"
            for reference in _REFERENCE.finditer(value):
                if _name(reference) == name:
                    value = value.replace(reference[0], former or reference["default"] or "")[:_LINE_LENGTH]
            values.append(value[:_LINE_LENGTH])
    return variables


def _name(reference: re.Match[str]) -> str:
    return next(filter(None, reference.groups()))


def _expanded(line: str, variables: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield the line once for each combination of its variables' values."""
    waiting = [line]
    for _ in range(_EXPANSIONS):
        if not waiting:
            return
        text = waiting.pop()[:_LINE_LENGTH]
        if reference := _REFERENCE.search(text):
            values = variables.get(_name(reference)) or [reference["default"] or _UNKNOWN]
            waiting += [text.replace(reference[0], value)[:_LINE_LENGTH] for value in reversed(values[:10])]
        elif _COMPUTED.search(text):
            waiting.append(_COMPUTED.sub(_UNKNOWN, text))
        else:
            yield " ".join(text.split())


def _named_files(line: str, variables: Mapping[str, Sequence[str]]) -> Iterator[tuple[list[str], str]]:
    """Yield the Compose files and the project name of each Compose command in a line."""
    if re.fullmatch(r"@?(echo|printf) [^;&|>]*", line):
        return
    for text in _expanded(line, variables):
        for value in _COMPOSE_FILE.findall(text):
            yield re.split("[:;,]", value.strip("\"'")), ""
        yield from map(_parse_options, _COMMAND.findall(text))


def _parse_options(arguments: str) -> tuple[list[str], str]:
    files, project = [], ""
    words = deque(_WORD.findall(arguments))
    while words:
        word = _unquoted(words.popleft())
        if option := _OPTION.fullmatch(word):
            value = option[2]
            if words and not value:
                value = _unquoted(words.popleft())
            if option[1] in {"-f", "--file"}:
                files.append(value)
            elif option[1] in {"-p", "--project-name"} and _UNKNOWN not in value:
                project = value
        elif word in _STARTS_NOTHING:
            return [], ""
        elif word.isalpha():  # the options after the verb are its own
            break
    return files, project


def _unquoted(word: str) -> str:
    return re.sub("[\"']", "", word)


def _resolve_file(name: str, folders: Sequence[Path], expected: Sequence[str]) -> str | None:
    """Return the path of a Compose file that a script names, in the first folder that has it; else None.

    A folder that the script computes is usually its own, or one above it.
    """
    name = name.replace("\\", "/").rpartition(f"{_UNKNOWN}/")[2]
    if _UNKNOWN in name or not name.endswith((".yml", ".yaml")):
        return None
    paths = (os.path.normpath(folder / name) for folder in folders)
    return next((path for path in paths if path in expected or os.path.isfile(path)), None)  # noqa: PTH113 - it never raises
