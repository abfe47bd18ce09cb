"""Brings haop's own edits into the folder's `haop.toml` and `.env`; lists the tables of a project."""

import logging
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from haop.errors import Refused
from haop.model.config import reading
from haop.project import Edit, Project
from haop.system import state_file

_LOG = logging.getLogger(__name__)


def save_edits(project: Project) -> None:
    """Make the project's edits in the folder's files, too. Their other lines stay, whether or not they are applied."""
    for name in dict.fromkeys(edit.file for edit in project.edits):
        edits = [edit for edit in project.edits if edit.file == name]
        try:
            _edit((project.root / name).resolve(), edits)
        except (OSError, ValueError, Refused):
            if not project.is_applied:
                raise
            _LOG.warning("%s cannot be edited; to get the cluster's own, move it away, then: haop join", name)


def _edit(path: Path, edits: list[Edit]) -> None:
    text = before = reading.read_bytes(path).decode()
    for edit in edits:
        text = edit.change(text)
    if text != before:
        state_file.replace(path, text.encode(), mode=stat.S_IMODE(path.stat().st_mode))


def tables(project: Project) -> dict[str, dict[str, Any]]:
    """The keys of each table, by its header, such as `postgres.sizing`. Without arrays of tables."""
    return dict(_tables(reading.parse(reading.plain(project.config)), ""))


def _tables(parent: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, dict[str, Any]]]:
    for name, table in parent.items():
        if isinstance(table, dict):
            yield prefix + name, {key: value for key, value in table.items() if not isinstance(value, dict)}
            yield from _tables(table, f"{prefix}{name}.")
