"""Reads and edits the text of `.env`. What does not change keeps its comments and its line ends. Pure."""

import io
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dotenv.parser import Binding

_UP_TO_VALUE = re.compile(r"[^=]*=(?:[ \t]+(?=[^\s#]))?")


def values(text: str) -> dict[str, str]:
    """Parse the text of a `.env` into its values by key. The last assignment counts, and no variable is expanded."""
    return dict(_cached_values(text))


@lru_cache(maxsize=2)  # a command asks for the folder's and the applied ones some twenty times
def _cached_values(text: str) -> dict[str, str]:
    found = {each.key: each.value for each in _bindings(text)}
    return {key: value for key, value in found.items() if key and value is not None}


def with_values(text: str, changes: Mapping[str, str | None]) -> str:
    r"""Return the text with keys set, or removed if their value is None. New keys are appended.

    >>> print(with_values("A=1\nB=2  # mine\n", {"A": None, "B": "it's", "C": "3"}), end="")
    B='it\'s'  # mine
    C=3
    """
    old = values(text)
    for key, value in changes.items():
        if value is None:
            text = _with_raw_value(text, key, None)
        elif value != old.get(key):
            text = _with_raw_value(text, key, _quoted(value))
    return text


def with_values_of(text: str, source: str, keys: list[str]) -> str:
    """Return the text with these keys copied from the `.env` text `source`, or removed if `source` lacks them.

    The quotes are copied too: they decide whether Compose expands a `$`.
    """
    raw = raw_values(source)
    for key in keys:
        text = _with_raw_value(text, key, raw.get(key))
    return text


def raw_values(text: str) -> dict[str, str]:
    """Return the values of a `.env` by key as they are written, with their quotes and escapes."""
    last = {each.key: each for each in _bindings(text)}
    return {key: _split_assignment(last[key])[1] for key in values(text)}


def _with_raw_value(text: str, key: str, raw: str | None) -> str:
    newline = next((end for end in ("\r\n", "\n", "\r") if end in text), "\n")
    result, is_present = "", False
    for each in _bindings(text, keeps_ends=True):
        original = each.original.string
        if each.key != key:
            result += original
        elif raw is None or each.value is None:
            result += original.removesuffix(original.lstrip()).rstrip(" \t")  # the blank lines above it
        else:
            result += _rewrite_assignment(each, raw.replace("\n", newline))
            is_present = True
    if raw is not None and not is_present:
        if result and not result.endswith(("\r", "\n")):
            result += newline
        result += f"{key}={raw}\n".replace("\n", newline)
    if text.startswith("\ufeff"):
        return f"\ufeff{result}"
    return result


def _rewrite_assignment(binding: Binding, raw: str) -> str:
    before, _, after = _split_assignment(binding)
    # Outside quotes, a # begins a comment only after a space.
    if raw.startswith("#"):
        before = before.rstrip()
    if after.startswith("#"):
        after = f" {after}"
    if not raw and after.strip():  # so that no reader takes the comment for the value
        raw = "''"
    return before + raw + after


def _split_assignment(binding: Binding) -> tuple[str, str, str]:
    """Split an assignment into the text before the value, the raw value, and the text after the value."""
    text = binding.original.string
    before = _UP_TO_VALUE.match(text)
    assert before
    # The parser tells no positions: the comment begins at the first # without which the value is the same.
    ends = [index for index in range(before.end(), len(text)) if text[index] == "#"]
    end = next((index for index in ends if values(text[:index]) == values(text)), len(text))
    raw = text[before.end() : end].rstrip()
    return before[0], raw, text[before.end() + len(raw) :]


def _quoted(value: str) -> str:
    if re.fullmatch(r"[A-Za-z0-9_-]+", value):
        return value
    escaped = value.replace("\\", "\\\\").replace("'", "\\'")
    return f"'{escaped}'"


def _bindings(text: str, *, keeps_ends: bool = False) -> list[Binding]:
    from dotenv.parser import parse_stream  # noqa: PLC0415 - not every command that imports this module needs it

    return [*parse_stream(io.StringIO(text.removeprefix("\ufeff"), newline="" if keeps_ends else None))]
