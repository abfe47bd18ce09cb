"""Moves restored files into a folder that may have files already, and overwrites none of those."""

import errno
import filecmp
import os
import shutil
import stat
from collections.abc import Collection
from pathlib import Path

from haop.backup.files.protocol import (
    STAGING,
)
from haop.errors import HaopError
from haop.system import programs


def merge(source: Path, target: Path, whole: Collection[Path]) -> list[str]:
    """Move what `target` lacks into it, and return the paths that exist with other content.

    The folders of `whole` are those of databases, whose files must not be mixed with another's; nor must git's.
    """
    if not os.path.lexists(target):
        move(source, target)
        return []
    if not (is_folder(source) and is_folder(target)):
        return [] if _is_same(source, target) else [str(target)]
    if source in whole and not _is_part_of(target, source):
        return [] if source.name == ".git" else [str(target)]  # a checkout has its own
    if not has_files(target):  # as Docker has created it
        copy_attributes(source, target)
    return [path for child in [*source.iterdir()] for path in merge(child, target / child.name, whole)]


def is_folder(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def has_files(path: Path, ignored: Collection[Path] = ()) -> bool:
    """Return whether an existing path is, or has, anything else than folders."""
    return path not in ignored and (not is_folder(path) or any(has_files(each, ignored) for each in path.iterdir()))


def copy_attributes(source: Path, target: Path) -> None:
    """Give a folder the owner, the mode and the ACL of another one."""
    os.lchown(target, source.stat().st_uid, source.stat().st_gid)
    shutil.copystat(source, target)


def enter(folder: Path) -> None:
    """Make a folder the working one. The running application must not lead root's write into another mount."""
    os.chdir(folder)
    if Path.cwd() != folder:
        raise HaopError(f"the folder {folder.name} has become a symbolic link")


def move(source: Path, target: Path) -> None:
    """Move a path to a name that is free."""
    enter(target.parent)
    try:
        source.rename(target.name)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        programs.run(("mv", "--no-clobber", "--no-target-directory", "--", str(source), target.name), timeout=None)


def _is_same(first: Path, second: Path) -> bool:
    kinds = {stat.S_IFMT(each.lstat().st_mode) for each in (first, second)}
    if kinds == {stat.S_IFLNK}:
        return first.readlink() == second.readlink()
    return len(kinds) == 1 and (kinds != {stat.S_IFREG} or filecmp.cmp(first, second))


def _is_part_of(present: Path, staged: Path) -> bool:
    """Return whether a folder has nothing else than the staged one, as after an interrupted restore."""
    pairs = ((each, staged / each.name) for each in present.iterdir() if each.name != STAGING)
    return all(
        os.path.lexists(other) and _is_same(one, other) and (not is_folder(one) or _is_part_of(one, other))
        for one, other in pairs
    )
