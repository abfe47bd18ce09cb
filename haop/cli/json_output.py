"""`--json`: a command prints one document, its result or else its error."""

import json
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import Any


@dataclass
class _Command:
    owes_document: bool = False


_COMMAND = _Command()


def begin(arguments: Sequence[str]) -> None:
    """Note whether JSON is asked for. The arguments are not parsed yet, because that can fail, too."""
    _COMMAND.owes_document = "--json" in takewhile(lambda word: word != "--", arguments)


def print_document(document: Any) -> None:
    """Write the command's result to standard output."""
    text = json.dumps(document, indent=2, default=str) + "\n"
    _COMMAND.owes_document = False
    sys.stdout.write(text)


def error_keys(message: str, hint: str | None, exit_code: int) -> dict[str, object]:
    """The keys that describe an error, in every document that has one."""
    return {"error": message, "hint": hint, "exit_code": exit_code}


def print_error(message: str, hint: str | None, exit_code: int) -> None:
    """Write the error, if JSON was asked for and no result is written. It is one line, so that it can end a log."""
    if _COMMAND.owes_document:
        _COMMAND.owes_document = False
        with suppress(OSError):  # a closed pipe or a full disk must not replace the error
            sys.stdout.write(json.dumps({"schema": "haop.error/1", **error_keys(message, hint, exit_code)}) + "\n")
            sys.stdout.flush()
