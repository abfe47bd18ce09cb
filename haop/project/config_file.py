"""Reads and writes the text of `haop.toml`; `toml_text` edits it."""

import stat
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

from haop.project import CONFIG, Project
from haop.system import state_file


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
