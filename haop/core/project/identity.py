"""Finds the state directory and the records of the cluster that a folder belongs to.

`.env` names the cluster, but that file can be lost, or overwritten from another machine. The state directory records
its project folder.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from haop.core.project.names import CONFIG, ENV, ID_KEY
from haop.core.state import directory
from haop.core.state.record import DOT_HAOP, Folders
from haop.core.state.records.configuration import APPLIED, APPLIED_CONFIGURATION, PROJECT_FOLDER
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES
from haop.model import saved_text
from haop.model.config import reading
from haop.model.config.container import TABLE


@dataclass(frozen=True, slots=True)
class _Folders:
    dot_haop: Path
    records: Path


def folders_of(root: Path) -> Folders:
    """Return the folders with the state of a project folder's cluster, without reading its `haop.toml`."""
    return _Folders(root / DOT_HAOP, records_of(root))


def state_directory_of(root: Path) -> Path | None:
    """Return the state directory of a project folder's cluster, or None.

    It does not exist before the first start, nor for every kind of cluster.
    """
    if root.parent == directory.ROOT:
        return root
    env_id = read_cluster_id(root)
    named_directory = directory.for_cluster(env_id) if env_id else directory.linked_from(root / DOT_HAOP)
    if named_directory and project_folder_of(named_directory) == root:
        return named_directory
    for state_directory in state_directories():
        folder = project_folder_of(state_directory)
        if folder == root and (is_peer(state_directory, env_id) or _may_belong_to(root, state_directory)):
            return state_directory
        if folder == root and _is_in_use(named_directory) and _recorded_stamp(state_directory) == folder_inode(root):
            return state_directory  # the files of another cluster of this machine were copied over its own
        # Without a recorded folder, only the ID of the paired cluster in `.env` shows whose folder this is.
        if folder is None and not _is_in_use(named_directory) and is_peer(state_directory, env_id):
            return state_directory
    return named_directory


def records_of(root: Path) -> Path:
    """Return the folder with the records of a project folder's cluster, even if its `haop.toml` cannot be read."""
    return choose_records_folder(root, state_directory_of(root))


def choose_records_folder(root: Path, state_directory: Path | None) -> Path:
    """Return the folder with the cluster's records: the state directory if it is in use, else `.haop` in `root`."""
    if root == state_directory:  # also while it is lost: what the guard still writes must reach the mirror
        return root
    return state_directory if state_directory and _is_in_use(state_directory) else root / DOT_HAOP


def cluster_id(env: bytes) -> str | None:
    """Return the cluster ID in the content of a `.env`, or None."""
    if ID_KEY not in (text := saved_text.decode(env, "replace")):
        return None
    from haop.core.project import env_file  # noqa: PLC0415 - only a cluster in containers needs its library

    return env_file.values(text).get(ID_KEY)


def read_cluster_id(folder: Path) -> str | None:
    """Return the cluster ID in the folder's `.env`; None if the file has no ID or cannot be read."""
    with suppress(OSError, reading.LimitError):
        return cluster_id(reading.read_bytes(folder / ENV))
    return None


def read_cluster_name(folder: Path) -> str | None:
    """Return the cluster's name in the folder's `haop.toml`; None if the file cannot be read."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        return str(reading.parse(reading.read_text(folder / CONFIG))["cluster"]["name"])
    return None


def read_protected_container(records: Path) -> dict[str, str]:
    """Return the table `[container]` of the applied `haop.toml`; empty if there is none. It reads no password."""
    with suppress(OSError, ValueError, TypeError):
        if (config := APPLIED_CONFIGURATION.path(records) / CONFIG).is_file():
            return dict(reading.parse(reading.read_text(config)).get(TABLE, {}))
    return {}


def project_folder_of(state_directory: Path) -> Path | None:
    """Return the project folder that a state directory has recorded, or None."""
    record = PROJECT_FOLDER.read_if_intact(state_directory)
    return Path(record.path) if record else None


def folder_inode(folder: Path) -> str | None:
    """Return the folder's inode number, which survives a rename but not a copy; None if it cannot be read."""
    with suppress(OSError):
        return str(folder.stat().st_ino)
    return None


def is_peer(state_directory: Path, peer_id: str | None) -> bool:
    """Return whether `peer_id` is the ID of the cluster that is paired with the state directory's cluster."""
    if not peer_id or peer_id == state_directory.name:
        return False
    stored = (record.read_if_intact(state_directory) or {} for record in (PEER_FILES, BASE_FILES))
    return any(cluster_id(files.get(ENV, "").encode(errors="replace")) == peer_id for files in stored)


def forget_project_folder(root: Path) -> None:
    """Make every state directory forget `root` as its project folder, before a new project is written there.

    The cluster of a deleted folder with this path must not take the new project for its own.
    """
    for state_directory in state_directories():
        if project_folder_of(state_directory) == root.resolve():
            PROJECT_FOLDER.remove(state_directory)


def _may_belong_to(root: Path, state_directory: Path) -> bool:
    """Return whether the folder `root` may belong to the state directory's cluster, judged by the cluster's name.

    One machine cannot have two clusters with one name. With another name and ID, it is another cluster's folder.
    """
    if name := read_cluster_name(root):
        return name == directory.cluster_name(state_directory)
    has_files = (root / CONFIG).exists() or os.path.lexists(root / APPLIED.in_project)
    return has_files and not read_cluster_id(root)


def _recorded_stamp(state_directory: Path) -> str | None:
    record = PROJECT_FOLDER.read_if_intact(state_directory)
    return record.stamp if record else None


def state_directories() -> list[Path]:
    """Return the state directories of this machine that this user can read."""
    try:
        return sorted(filter(_is_in_use, directory.ROOT.iterdir()))
    except OSError:  # there is none, or this user may not use Docker
        return []


def _is_in_use(state_directory: Path | None) -> bool:
    return state_directory is not None and os.path.isdir(APPLIED.path(state_directory))  # noqa: PTH112 - it never raises
