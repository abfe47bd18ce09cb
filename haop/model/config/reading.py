"""Reads `haop.toml` and `.env` within limits, so that a wrong file is refused at once."""

import re
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Any

from haop.migration.readers import configuration
from haop.model import saved_text

MAX_BYTES = 2**20  # The parser takes up to a second for that.
MAX_DEPTH = 100
_TOO_DEEP = f"its tables and lists are nested more than {MAX_DEPTH} deep"
# The parser's time and memory grow with the square of the number of parts.
_LONG_KEY = re.compile(rf"""(?m)^[ \t\[]*+(?:(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.[ \t]*+){{{MAX_DEPTH}}}""")
# A table's header that is a comment, more comments, and a key that is none.
_STRAY_KEY = re.compile(r"(?m)^# ?(\[\[?[\w.]+\]\]?).*\n(?:#(?! ?\[).*\n)*+[ \t]*(\w+)[ \t]*=")


class LimitError(ValueError):
    """A file is too large, or nested too deeply."""


def read_bytes(path: Path) -> bytes:
    """Read a configuration file, up to the size limit.

    Raises:
        OSError: it cannot be read.
        LimitError: it is too large.
    """
    with path.open("rb") as file:
        content = file.read(MAX_BYTES + 1)
    require_size(len(content))
    return content


def require_size(size: int) -> None:
    """Raise `LimitError` if a configuration file of `size` bytes is too large."""
    if size > MAX_BYTES:
        raise LimitError(f"it is larger than {MAX_BYTES >> 20} MiB")


def read_as_saved(path: Path) -> str:
    """Read a configuration file as text, with its line ends unchanged. Raises the errors of `read_text`."""
    return saved_text.decode(read_bytes(path))


def read_text(path: Path) -> str:
    """Read a configuration file as text, without a byte order mark and with Unix line ends.

    Raises the errors of `read_bytes`, and `UnicodeError` if the file is not text.
    """
    return normalise_text(read_as_saved(path))


def normalise_text(text: str) -> str:
    """Return the text without a byte order mark, and with Unix line ends."""
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def parse(text: str) -> dict[str, Any]:
    """Parse the `haop.toml` of any release into today's keys. Raises the errors of `parse_as_written`."""
    configuration.convert(document := parse_as_written(text))
    return document


def parse_as_written(text: str) -> dict[str, Any]:
    """Parse a TOML text, within the limit on nesting.

    Raises:
        ValueError: it is not TOML, or nested too deeply.
    """
    if _LONG_KEY.search(text):
        raise LimitError(_TOO_DEEP)
    try:
        document = tomllib.loads(text)
    except RecursionError:
        raise LimitError(_TOO_DEEP) from None
    level: list[Any] = [document]
    for _ in range(MAX_DEPTH + 1):
        values: list[object] = []
        for each in level:
            values += each.values() if isinstance(each, dict) else each
        level = [value for value in values if isinstance(value, dict | list)]
    if level:
        raise LimitError(_TOO_DEEP)
    return document


def stray_key_hint(path: Path, *, key: str | None = None, line: int | None = None) -> str | None:
    """Return a hint if `key`, or the key on `line`, was uncommented in `haop.toml` without its table's header."""
    with suppress(OSError, ValueError):
        text = read_text(path)
        for found in _STRAY_KEY.finditer(text):
            if found[2] == key or (line and text.count("\n", 0, found.end()) + 1 == line):
                return f"{found[2]} belongs to {found[1]}: remove the # before that header, too"
    return None
