"""Reads what earlier releases have stored in another place or form. Nothing here writes.

The file names are spelled out: they are facts about those releases, whatever today's declarations say.
"""

from collections.abc import Iterable
from dataclasses import fields, is_dataclass
from pathlib import Path


def folder_with(name: str, dot_haop: Path, records: Path) -> Path:
    """Return the folder from which to read a record that 0.3.0 kept in `.haop`, even with a state directory.

    The state directory decides once it has the record, or the marker that all records have moved.
    """
    return records if (records / name).exists() or (records / "gathered").exists() else dot_haop


def has_gathered_without_marker(state_directory: Path) -> bool:
    """Return whether 0.3.0 has moved the records into a state directory: it left the folder of drills as a trace."""
    return (state_directory / "drills").exists()


def as_object(document: object, kind: type) -> object:
    """Wrap a JSON array into the first field of a dataclass: 0.2.0 stored only that field of `upgrade-minor.json`."""
    return {fields(kind)[0].name: document} if isinstance(document, list) and is_dataclass(kind) else document


def was_started_over_hosts(completed_actions: Iterable[str]) -> bool:
    """Return whether a cluster has data, by its audit trail with the newest action first: 0.1.0 had no `hosts.json`."""
    return next((each for each in completed_actions if each in {"up", "down --volumes"}), None) == "up"
