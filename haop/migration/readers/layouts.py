"""Finds what earlier releases have kept in another place, and derives what they have not recorded."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

# 0.2.0 and older had neither a state directory nor a guard service, and did not record a reason.
NOT_PLACED = "haop up has not yet moved the guard's records"


class Event(Protocol):
    """An event of the audit trail."""

    @property
    def action(self) -> str: ...

    @property
    def outcome(self) -> str: ...

    @property
    def detail(self) -> str | None: ...


def folder_with(name: str, dot_haop: Path, records: Path) -> Path:
    """Return the folder from which to read a record that 0.3.0 kept in `.haop`, even with a state directory.

    The state directory decides once it has the record, or the marker that all records have moved.
    """
    return records if (records / name).exists() or (records / "gathered").exists() else dot_haop


def has_gathered_without_marker(state_directory: Path) -> bool:
    """Return whether 0.3.0 has moved the records into a state directory: it left the folder of drills as a trace."""
    return (state_directory / "drills").exists()


def was_started_over_hosts(newest_events: Iterable[Event]) -> bool:
    """Return whether a cluster has data, by its audit trail with the newest event first: 0.1.0 had no `hosts.json`."""
    completed = (event.action for event in newest_events if event.outcome == "done")
    return next((action for action in completed if action in {"up", "down --volumes"}), None) == "up"


def first_version(oldest_events: Iterable[Event], present: int) -> int:
    """Return the major version with which a cluster has begun, which the earliest records of an adoption lack."""
    for event in oldest_events:
        if event.action == "upgrade" and (origin := re.match(r"from PostgreSQL (\d+)", event.detail or "")):
            return int(origin[1])
    return present


def running_stack(applied_stack: Path, root: Path) -> Path:
    """Return the folder whose files local processes run with. Before format 8 that was the project's `stack/`."""
    return applied_stack if applied_stack.is_dir() else root / "stack"


def has_rendered_logical(root: Path) -> bool:
    """Return whether `stack/` turns logical replication on. Before format 8 no applied configuration says so."""
    rendered = root / "stack" / "postgresql.conf"
    return rendered.exists() and b"wal_level = 'logical'" in rendered.read_bytes()


def earlier_units(unit: str) -> tuple[str, ...]:
    """Return the texts that earlier releases have written in place of this systemd unit of the guard."""
    without_mounts = re.sub(r"(?m)^(RequiresMountsFor|ExecStartPre)=.*\n", "", unit)
    return without_mounts, re.sub(r"(?m)^EnvironmentFile=.*\n", "", without_mounts)
