"""The statements of a TOML text: headers, assignments, and the lines between them. Pure.

tomlkit gets one statement at a time. Given a whole file, it moves a `[[nodes]]` at the end up to the others, puts a
new key below the comments of the next table, and lets a new header capture the keys that follow a dotted one.
"""

# ruff: noqa: PLC0415 - only a command that edits needs tomlkit, and the image of the guard lacks it

import io
import json
import tomllib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from difflib import SequenceMatcher
from functools import lru_cache
from typing import Any

type Keys = tuple[str | int, ...]  # from the top of the document; a number is an entry of an array of tables


@dataclass(frozen=True, slots=True)
class Statement:
    """One header, assignment, comment or blank line of a TOML text."""

    text: str  # whole lines, with their ends
    table: Keys  # of the header above it, or its own
    keys: Keys  # what it defines; none for a comment or a blank line

    @property
    def is_assignment(self) -> bool:
        return len(self.keys) > len(self.table)

    def is_within(self, keys: Keys) -> bool:
        """Return whether the statement's full key path begins with `keys`."""
        return self.keys[: len(keys)] == keys


def parse(text: str) -> dict[str, Any]:
    """Parse a TOML text, whatever its line ends and byte order mark. Raises `tomllib.TOMLDecodeError`."""
    return tomllib.loads(_normalise_newlines(text).removeprefix("\ufeff"))


def parse_or_none(text: str) -> dict[str, Any] | None:
    """Parse a TOML text; return None if the text is not valid."""
    try:
        return parse(text)
    except tomllib.TOMLDecodeError:
        return None


def is_same(one: object, other: object) -> bool:
    """Return whether two TOML values are equal in value and type. Unlike `==`, this tells 1 from 1.0 and from true."""
    return _canonical(one) == _canonical(other)


def lines(text: str) -> list[str]:
    """Split a text into lines, keeping the line ends.

    `str.splitlines` also splits at characters that a comment may contain.
    """
    return io.StringIO(text, newline="").readlines()


def split(text: str) -> Iterator[Statement]:
    """Yield the statements of a valid TOML text; joined, they are the text again."""
    table: Keys = ()
    entries: Counter[Keys] = Counter()
    for written in _statement_texts(text):
        beginning = written.lstrip()
        if not beginning or beginning.startswith("#"):
            yield Statement(written, table, ())
        elif beginning.startswith("["):
            *parents, last = _key_components(written)
            table = ()
            for name in parents:
                table += (name,)
                if entries[table]:
                    table += (entries[table] - 1,)
            table += (last,)
            if beginning.startswith("[["):
                entries[table] += 1
                table += (entries[table] - 1,)
            yield Statement(written, table, table)
        else:
            yield Statement(written, table, (*table, *_key_components(written)))


def header(keys: Keys) -> str:
    """Return the header of the table, or of the entry of an array of tables, at `keys`."""
    if isinstance(keys[-1], int):
        return f"[[{_dotted_key(keys)}]]"
    return f"[{_dotted_key(keys)}]"


def assignment(keys: Keys, value: object) -> str:
    """Return the TOML text `a.b = value` for a key path, without a line end."""
    return f"{_dotted_key(keys)} = {_inline_item(value).as_string()}"


def with_value(text: str, value: object) -> str:
    """Return the assignment `text` with its value replaced, keeping its layout and comments."""
    import tomlkit

    body = text.rstrip("\r\n")
    ending = text.removeprefix(body)
    document = tomlkit.parse(_normalise_newlines(body))
    *parents, last = _key_components(text)
    table: Any = document
    for name in parents:
        table = table[name]
    _assign(table, last, value)
    return document.as_string().replace("\n", ending) + ending


def _assign(parent: Any, key: str | int, value: object) -> None:
    """Set `parent[key]` in a tomlkit document.

    Arrays and inline tables change in place, for the sake of their layout and the comments in them.
    """
    old = parent[key]
    if is_same(parent.unwrap()[key], value):
        return
    if isinstance(old, list) and isinstance(value, list):
        _assign_elements(old, value)
    elif isinstance(old, dict) and isinstance(value, dict) and _has_same_keys(old, value):
        for name, each in value.items():
            _assign(old, name, each)
    else:
        parent[key] = _inline_item(value)


def _has_same_keys(old: object, new: object) -> bool:
    """Return whether two values have the same keys in all their nested tables.

    Otherwise an inline table is written anew: tomlkit may misplace commas and dotted keys in it.
    """
    if not isinstance(old, dict):
        return not isinstance(new, dict)
    return isinstance(new, dict) and set(old) == set(new) and all(_has_same_keys(old[key], new[key]) for key in new)


def _assign_elements(array: Any, values: list[Any]) -> None:
    matcher = SequenceMatcher(a=[*map(_canonical, array.unwrap())], b=[*map(_canonical, values)])
    for _, begin, end, first, last in reversed(matcher.get_opcodes()):
        for index in reversed(range(begin + last - first, end)):
            del array[index]
        for index, value in enumerate(values[first:last], begin):
            if index < end:
                _assign(array, index, value)
            else:
                array.insert(index, _inline_item(value))


def _inline_item(value: object) -> Any:
    import tomlkit

    array = tomlkit.array()  # in an array, a table gets no header
    array.append(value)
    return array.item(0)


def _statement_texts(text: str) -> Iterator[str]:
    pending = ""
    for line in lines(text):
        pending += line
        if parse_or_none(pending) is not None:
            yield pending
            pending = ""


@lru_cache(maxsize=1024)  # each step of an edit splits the text again
def _key_components(statement: str) -> tuple[str, ...]:
    """Return the components of a statement's dotted key, without quotes."""
    import tomlkit
    from tomlkit.items import Table

    names = []
    item: Any = tomlkit.parse(_normalise_newlines(statement))
    while isinstance(item, tomlkit.TOMLDocument | Table) and item:
        (name,) = item
        names.append(name)
        item = item[name]
    return tuple(names)


def _dotted_key(keys: Keys) -> str:
    import tomlkit

    return ".".join(tomlkit.key(key).as_string() for key in keys if isinstance(key, str))


def _canonical(value: object) -> str:
    return json.dumps(value, sort_keys=True, default=str)


def _normalise_newlines(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n")
