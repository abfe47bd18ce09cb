"""Saves haop's own edits in the project folder's `haop.toml` and `.env`, and lists the tables of `haop.toml`."""

import logging
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from haop.core.project import Edit, Project
from haop.errors import Refused
from haop.model import saved_text
from haop.model.config import reading
from haop.system import state_file

_LOG = logging.getLogger(__name__)


def save_edits(project: Project) -> None:
    """Write the edits that haop has made in memory to the project folder's `haop.toml` and `.env`.

    Their other lines stay, whether or not they are applied.
    """
    for name in dict.fromkeys(edit.file for edit in project.edits):
        edits = [edit for edit in project.edits if edit.file == name]
        try:
            edit_file(project.root / name, edits)
        except OSError, ValueError, Refused:
            if not project.is_applied:
                raise
            _LOG.warning("%s cannot be edited; to get the cluster's own, move it away, then: haop join", name)


def edit_file(path: Path, edits: list[Edit]) -> None:
    """Make the edits in a file, or in the one to which it links, and keep its mode."""
    content = reading.read_bytes(path := path.resolve())
    text = before = saved_text.decode(content)
    for edit in edits:
        text = edit.change(text)
    if text != before:
        state_file.replace(path, text.encode(saved_text.encoding_of(content)), mode=stat.S_IMODE(path.stat().st_mode))


def tables(project: Project) -> dict[str, dict[str, Any]]:
    """Return the keys of each table of `haop.toml` by its header, such as `postgres.sizing`; no arrays of tables."""
    return dict(_flatten_tables(reading.parse(reading.normalise_text(project.config)), ""))


def _flatten_tables(parent: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, dict[str, Any]]]:
    for name, table in parent.items():
        if isinstance(table, dict):
            yield prefix + name, {key: value for key, value in table.items() if not isinstance(value, dict)}
            yield from _flatten_tables(table, f"{prefix}{name}.")
