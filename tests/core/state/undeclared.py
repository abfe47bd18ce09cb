"""Finds the files in `.haop` and in a state directory that no declaration names."""

import os
import re
from pathlib import Path

from haop.core.state import declarations, directory
from haop.core.state.record import DOT_HAOP, Kind, Location, Record


def among(names, *, in_state_directory):
    """The undeclared ones among relative paths of files. Links count as files, and folders do not count."""
    entries = [e for e in declarations.entries() if not (in_state_directory and e.location is Location.PROJECT)]
    is_file = declarations.matcher(e for e in entries if e.linked or e.kind not in {Kind.FOLDER, Kind.TREE})
    is_tree = declarations.matcher(each for each in entries if each.kind is Kind.TREE)
    spares = {
        str(Path(each.name).with_suffix(".new")) for each in entries if isinstance(each, Record) and each.reserved
    }
    written = {re.sub(r"(?<![^/])\.([^/]+?)(\.\d+)?\.new$", r"\1", name) for name in names}  # writes in progress
    return sorted(name for name in written - spares if not (is_file(name) or is_tree(str(Path(name).parent))))


def in_project(root):
    """The undeclared files of a project folder and of its state directory."""
    dot_haop = root / DOT_HAOP
    found = [dot_haop / name for name in among(_files(dot_haop), in_state_directory=False)]
    if state_directory := directory.linked_from(dot_haop):
        found += [state_directory / name for name in among(_files(state_directory), in_state_directory=True)]
    return found


def _files(folder):
    is_tree = declarations.matcher(each for each in declarations.entries() if each.kind is Kind.TREE)
    for top, folders, files in os.walk(folder):
        links = [name for name in folders if Path(top, name).is_symlink()]
        yield from (str(Path(top, name).relative_to(folder)) for name in (*files, *links))
        folders[:] = [name for name in folders if not is_tree(str(Path(top, name).relative_to(folder)))]
