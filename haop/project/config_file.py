"""The text of `haop.toml`: reads its keys, and changes single ones while comments and layout stay."""

import json
import re
import stat
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

from haop.project import CONFIG, Project
from haop.system import state_file

_VALUE = r"""("[^"\n]*"|'[^'\n]*'|\d+|true|false|\[[^\]\n]*\])"""


def read(project: Project) -> str:
    """The text, with its own line ends and byte order mark."""
    return (project.root / CONFIG).read_bytes().decode()


def write(project: Project, text: str) -> None:
    """Replace the text atomically; a link and the file's mode stay."""
    path = (project.root / CONFIG).resolve()
    if text != read(project):
        state_file.replace(path, text.encode(), mode=stat.S_IMODE(path.stat().st_mode))


def tables(project: Project) -> dict[str, dict[str, Any]]:
    """The keys of each table, by its header, such as `postgres.sizing`. Without arrays of tables."""
    return dict(_tables(tomllib.loads(read(project).removeprefix("\ufeff")), ""))


def _tables(parent: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, dict[str, Any]]]:
    for name, table in parent.items():
        if isinstance(table, dict):
            yield prefix + name, {key: value for key, value in table.items() if not isinstance(value, dict)}
            yield from _tables(table, f"{prefix}{name}.")


def with_key(text: str, table: str, key: str, value: object) -> str:
    """Set a key, or remove it if the value is None. The caller checks the result: TOML has other ways to write one."""
    newline, written = "\r\n" if "\r\n" in text else "\n", json.dumps(value, ensure_ascii=False, default=str)
    if not (section := _section(text, table)):
        return f"{text}{newline}[{table}]{newline}{key} = {written}{newline}"
    begin, end = section.span(1)
    if not (line := re.search(rf"(?m)^[ \t]*{key}[ \t]*=[ \t]*{_VALUE}[^\n]*\n?", section[1])):
        return f"{text[:begin]}{key} = {written}{newline}{text[begin:]}"
    first, last = line.span(0 if value is None else 1)
    return f"{text[:begin]}{section[1][:first]}{'' if value is None else written}{section[1][last:]}{text[end:]}"


def with_table(text: str, table: str, values: Mapping[str, object]) -> str:
    r"""Set keys in a file as `haop init` writes it, on the commented lines that explain them.

    >>> with_table("# [pooler]\n# port = 1  # of clients\n# size = 2\n", "pooler", {"port": 7})
    '[pooler]\nport = 7  # of clients\n# size = 2\n'
    """
    header = rf"\[{re.escape(table)}\]"
    text = re.sub(rf"(?m)^# (?={header})", "", text)
    if not _section(text, table):
        text += f"\n[{table}]\n"
    for key, value in values.items():
        text = re.sub(rf"(?m)^({header}.*\n(?:.+\n)*?)# (?={key} =)", r"\1", text)
        text = with_key(text, table, key, value)
    return text


def without_table(text: str, table: str) -> str:
    """Turn a table that `with_table` has written into comments."""
    section = _section(text, table)
    return text.replace(section[0], re.sub(r"(?m)^(?=[\w\[])", "# ", section[0])) if section else text


def _section(text: str, table: str) -> re.Match[str] | None:
    return re.search(rf"(?ms)^\ufeff?[ \t]*\[{re.escape(table)}\][^\n]*\n(.*?)(?=^[ \t]*\[|\Z)", text)
