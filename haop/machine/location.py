"""Finds the stack around a folder. Each command asks, so this loads little."""

import os
from pathlib import Path

from haop.core.project import location
from haop.machine.records import HOME, MACHINE, Member, Step


def member_around(start: Path) -> Member | None:
    """Return the stack that has only snapshots, and whose folder is the nearest one from `start` upwards."""
    if not (machine := MACHINE.read_if_intact(HOME)):
        return None
    by_folder = {os.path.realpath(member.records): member for member in machine.members.values()}
    by_folder |= {os.path.realpath(member.folder): member for member in machine.active if member.folder}
    start = start.resolve()
    if location.protected_projects(start) or location.adopted_projects(start):
        return None
    for folder in (start, *start.parents):
        if member := by_folder.get(str(folder)):
            return member if member.step is Step.FILES else None
        if location.is_project(folder):
            return None
    return None
