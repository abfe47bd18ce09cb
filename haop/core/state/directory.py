"""Moves the records that commands share with the guard between `.haop` and the cluster's state directory.

Symbolic links in `.haop` lead to the records that people look for. haop does not write through the links.
"""

import logging
import os
import re
import shutil
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from haop.core.state import declarations, mirror
from haop.core.state.record import Entry, Kind, Location, locked_folder
from haop.core.state.records.configuration import APPLIED
from haop.core.state.records.directory import CLUSTER_NAME, GATHERED, GATHERING, STALE_RECORDS
from haop.core.state.records.operations import EVENTS
from haop.migration.readers import layouts
from haop.system import state_file
from haop.system.files import sync_folder

_LOG = logging.getLogger(__name__)

ROOT = Path("/var/lib/haop")  # it has the state directories of all clusters on this machine
MACHINE = ROOT / "machine"  # It has the records of `haop protect --all`, and is no cluster's.


def for_cluster(cluster_id: str) -> Path | None:
    """Return the path of a cluster's state directory, or None if the ID cannot be the name of a folder.

    >>> str(for_cluster("0123abcd")), for_cluster("../etc")
    ('/var/lib/haop/0123abcd', None)
    """
    return ROOT / cluster_id if re.fullmatch(r"[A-Za-z0-9_-]{1,64}", cluster_id) else None


def cluster_name(state_directory: Path) -> str | None:
    """Return the name of the cluster to which a state directory belongs, or None if it has no name."""
    return (CLUSTER_NAME.read_if_intact(state_directory) or "").strip() or None


def attach_mirror(state_directory: Path, find: Callable[[], Path | None]) -> None:
    """Make this process copy its later writes in the state directory to a second folder, which `find` returns.

    The declaration of each file says whether it is copied, and whether the copy is flushed.
    """
    shared = [entry for entry in declarations.entries() if entry.location is not Location.PROJECT]
    is_left_out = declarations.matcher(entry for entry in shared if not entry.is_mirrored)
    is_volatile = declarations.matcher(entry for entry in shared if not entry.durable)

    def is_ignored(name: str) -> bool:
        is_temporary = name.endswith(".new") or "/." in f"/{name}"
        return is_temporary or is_left_out(name)

    mirror.attach(
        mirror.Mirror(state_directory, find, marker=APPLIED.name, is_ignored=is_ignored, is_volatile=is_volatile)
    )


def is_record_link(path: Path) -> bool:
    """Return whether a path is one of haop's symbolic links into the state directory of any cluster."""
    with suppress(OSError):
        target = path.readlink()
        is_declared = any(entry.name == path.name for entry in _linked())
        return is_declared and target.match(f"{ROOT}/*/{path.name}") and ".." not in target.parts
    return False


def linked_from(dot_haop: Path) -> Path | None:
    """Return the state directory to which the symbolic links in `.haop` lead, or None without links."""
    link = APPLIED.path(dot_haop)
    return link.readlink().parent if is_record_link(link) else None


def are_gathered(dot_haop: Path, records: Path, *, is_project_folder: bool) -> bool:
    """Return whether all shared records are in `records`, and the links in `.haop` lead there."""
    if _foreign_links(dot_haop, records):
        return False
    if records == dot_haop:
        return True
    if GATHERING.exists(records) or (is_project_folder and not GATHERED.exists(records)):
        return False
    return all(entry.path(dot_haop).is_symlink() for entry in _linked()) and not _movable_names(dot_haop)


def gather(dot_haop: Path, records: Path, *, is_project_folder: bool = True) -> None:
    """Move the records from `.haop` to a new state directory, and link them. Safe to repeat, also after a kill.

    The records move once. Those that appear in `.haop` later come from a backup or another machine, and are set aside.
    """
    if are_gathered(dot_haop, records, is_project_folder=is_project_folder):
        return
    for link in _foreign_links(dot_haop, records):
        link.unlink()
    if records == dot_haop:
        return
    with locked_folder(records):
        dot_haop.mkdir(mode=0o755, exist_ok=True)
        if not APPLIED.path(dot_haop).is_symlink():  # the state directory has its own
            shutil.rmtree(APPLIED.path(dot_haop), ignore_errors=True)
        if was_new := is_new(records):
            GATHERING.write(records, b"")
            for name in _movable_names(dot_haop):
                _move(name, dot_haop, records)
        else:
            _set_aside(dot_haop)
        _link(dot_haop, records)
        if (was_new or is_project_folder) and not GATHERED.exists(records):  # a copied folder may predate a move
            _copy_duplicated(dot_haop, records, replaces=False)
            GATHERED.write(records, b"")
        GATHERING.remove(records)


def delete(state_directory: Path, dot_haop: Path) -> None:
    """Delete a state directory with the applied configuration, after moving its records back to `.haop`."""
    with locked_folder(state_directory):
        # From here on the records are those of `.haop`.
        APPLIED.path(state_directory).rename(state_directory / f".{APPLIED.name}")
        sync_folder(state_directory)
        gather(dot_haop, dot_haop)
        _copy_duplicated(state_directory, dot_haop, replaces=True)
        for name in _movable_names(state_directory):
            _move(name, state_directory, dot_haop)
    shutil.rmtree(state_directory)


def is_new(state_directory: Path) -> bool:
    """Return whether the records have yet to move from `.haop` into this state directory."""
    is_done = GATHERED.exists(state_directory) or layouts.has_gathered_without_marker(state_directory)
    return GATHERING.exists(state_directory) or not is_done


def _linked() -> list[Entry]:
    return [entry for entry in declarations.entries() if entry.linked]


def _foreign_links(dot_haop: Path, records: Path) -> list[Path]:
    """Return the links to another cluster's state directory, as in a folder that was copied from another machine."""
    links = filter(is_record_link, (entry.path(dot_haop) for entry in _linked()))
    return [link for link in links if link.readlink() != records / link.name]


def _movable_names(folder: Path) -> list[str]:
    """Return the relative paths of the records in a folder that move. A subfolder that moves stands for its content."""
    names = [each.name for each in declarations.entries() if each.is_moved and each.location is Location.RECORDS]
    outermost = (name for name in names if "/" not in name or name.partition("/")[0] not in names)
    return [name for name in outermost if os.path.lexists(folder / name) and not (folder / name).is_symlink()]


def _set_aside(dot_haop: Path) -> None:
    """Move outdated records into a folder of their own, because they may have the only copy of discarded WAL."""
    if names := _movable_names(dot_haop):
        folder = Path(tempfile.mkdtemp(prefix=STALE_RECORDS.named("").name, dir=dot_haop))
        for name in names:
            (dot_haop / name).rename(folder / Path(name).name)
        _LOG.warning("the cluster keeps its own records; those that came with this folder are in %s", folder)


def _link(dot_haop: Path, state_directory: Path) -> None:
    for entry in _linked():
        if entry.kind is not Kind.FILE:  # programs that follow links fail on one that leads nowhere
            state_file.make_folder(entry.path(state_directory), mode=0o700)
        if not entry.path(dot_haop).is_symlink():
            entry.path(dot_haop).symlink_to(entry.path(state_directory))
    sync_folder(dot_haop)


def _copy_duplicated(source: Path, target: Path, *, replaces: bool) -> None:
    """Copy the records that both `.haop` and the state directory keep."""
    for entry in declarations.entries():
        if entry.location is Location.BOTH and entry.path(source).is_file() and (replaces or not entry.exists(target)):
            state_file.replace(entry.path(target), entry.path(source).read_bytes())
            mirror.copy_or_warn(entry.path(target))


def _move(name: str, source_folder: Path, target_folder: Path) -> None:
    """Move a file or folder without its locks. Of two files with one name the newer stays; audit trails are joined."""
    source, target = source_folder / name, target_folder / name
    if source.is_dir():
        is_lock = declarations.matcher(each for each in declarations.entries() if each.kind is Kind.LOCK)
        state_file.make_folder(target, mode=source.stat().st_mode & 0o777)
        for inner in (f"{name}/{each.name}" for each in source.iterdir()):
            if not is_lock(inner):
                _move(inner, source_folder, target_folder)
        shutil.rmtree(source)
    elif source.is_file():
        if name == EVENTS.name and target.exists():
            _append_missing_lines(source, target)
        elif not target.exists() or target.stat().st_mtime < source.stat().st_mtime:
            state_file.make_folder(target.parent, mode=0o700)
            state_file.replace(target, source.read_bytes(), mode=source.stat().st_mode & 0o777)
            os.utime(target, ns=(source.stat().st_atime_ns, source.stat().st_mtime_ns))
            mirror.copy_or_warn(target)
        sync_folder(target.parent)
        state_file.remove(source)


def _append_missing_lines(source: Path, target: Path) -> None:
    known = {*target.read_bytes().splitlines(keepends=True)}
    with target.open("ab") as file:
        file.writelines(line for line in source.read_bytes().splitlines(keepends=True) if line not in known)
        file.flush()
        os.fsync(file.fileno())
