"""`--json`: a command prints one document, its result or else its error."""

import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Any


@dataclass(frozen=True, slots=True)
class Encoded:
    """A list at the top of a document that is too long to keep in memory. Each entry is JSON text already."""

    entries: Iterator[str]


@dataclass
class _Command:
    owes_document: bool = False


_COMMAND = _Command()


def begin(arguments: Sequence[str]) -> None:
    """Note whether JSON is asked for. The arguments are not parsed yet, because that can fail, too."""
    _COMMAND.owes_document = "--json" in takewhile(lambda word: word != "--", arguments)


def print_document(document: Mapping[str, Any]) -> None:
    """Write the command's result to standard output."""
    long = {key: value for key, value in document.items() if isinstance(value, Encoded)}
    text = json.dumps({**document, **dict.fromkeys(long, ())}, indent=2, default=str) + "\n"
    _COMMAND.owes_document = False
    for key, value in long.items():
        head, opening, text = text.partition(f'\n  "{key}": [')
        sys.stdout.write(head + opening)
        _print_entries(value.entries)
    sys.stdout.write(text)


def _print_entries(entries: Iterator[str]) -> None:
    comma = ""
    while batch := [*islice(entries, 1000)]:
        sys.stdout.write(f"{comma}\n    " + ",\n    ".join(batch))
        comma = ","
    if comma:
        sys.stdout.write("\n  ")


def error_keys(message: str, hint: str | None, exit_code: int) -> dict[str, object]:
    """Return the keys that describe an error, in every document that has one."""
    return {"error": message, "hint": hint, "exit_code": exit_code}


def print_error(message: str, hint: str | None, exit_code: int) -> None:
    """Write the error, if JSON was asked for and no result is written. It is one line, so that it can end a log."""
    if _COMMAND.owes_document:
        _COMMAND.owes_document = False
        with suppress(OSError):  # a closed pipe or a full disk must not replace the error
            sys.stdout.write(json.dumps({"schema": "haop.error/1", **error_keys(message, hint, exit_code)}) + "\n")
            sys.stdout.flush()
