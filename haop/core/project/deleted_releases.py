"""Removes the secrets that a deleted release of the application has left in its private folder."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from haop.core.project import Project, env_file, identity, private_folder
from haop.core.project.names import ENV
from haop.core.state import declarations
from haop.core.state.record import DOT_HAOP, Deleted, Kind
from haop.core.state.records.configuration import ADOPTION, TLS_FOLDER
from haop.errors import BadConfiguration
from haop.system.tolerance import tolerated

_STORE_PASSWORD = "OFFSITE_PASSWORD"  # noqa: S105 - the variable's name


def clean_up(project: Project) -> None:
    """Empty the private folders of this cluster whose project folders are gone, but for what only they have.

    A cluster without a state directory keeps them whole: they have its records.
    """
    own = private_folder.of(project.root) if project.uses_folder else None
    if not own or project.records == project.dot_haop:
        return
    with tolerated("a deleted release may have left its secrets", OSError):
        for folder in private_folder.abandoned_beside(own):
            if _is_superseded(folder, own):
                _delete_superseded_files(folder, own)


def _is_superseded(folder: Path, own: Path) -> bool:
    """Return whether a private folder is of the same cluster as `own`, with no further key or password of a store."""
    cluster_id = identity.read_cluster_id(folder)
    if not cluster_id or cluster_id != identity.read_cluster_id(own):
        return False
    with suppress(BadConfiguration, UnicodeError):  # Nobody knows what such a file has, so it stays.
        former, present = (env_file.values((place / ENV).read_text(encoding="utf-8")) for place in (folder, own))
        return former.keys() <= present.keys() and former.get(_STORE_PASSWORD) in {
            None,
            "",
            present.get(_STORE_PASSWORD),
        }
    return False


def _delete_superseded_files(folder: Path, own: Path) -> None:
    """Delete what haop has derived, and what `own` has too. `.env` goes last, so that a later call goes on."""
    entries = [
        entry
        for entry in declarations.entries()
        if (entry.deleted is not Deleted.BY_USER and entry.kind is not Kind.FOLDER)
        or entry.name.partition("/")[0] in {TLS_FOLDER.name, ADOPTION.name}
    ]
    is_derived = declarations.matcher(entries)
    for path in _deepest_first(folder / DOT_HAOP):
        name, twin = path.relative_to(folder / DOT_HAOP), own / path.relative_to(folder)
        if path.is_dir() and not path.is_symlink():
            with suppress(OSError):  # It has a file that stays.
                path.rmdir()
        elif path.is_symlink() or is_derived(str(name)) or _is_same(path, twin):
            path.unlink()
    with suppress(OSError):  # It has a file that stays.
        (folder / DOT_HAOP).rmdir()
    (folder / ENV).unlink()
    private_folder.remove_if_empty(folder)


def _deepest_first(top: Path) -> Iterator[Path]:
    for parent, folders, files in os.walk(top, topdown=False):
        yield from (Path(parent, name) for name in (*files, *folders))


def _is_same(path: Path, other: Path) -> bool:
    return path.is_file() and other.is_file() and path.read_bytes() == other.read_bytes()
