"""Whose backups a store has, and whether it can be written."""

import os
import re
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path

from haop.backup.layout import FILE_SNAPSHOTS, IDENTIFIER
from haop.backup.store.failures import StoreFailed
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.rclone import DAMAGED, Rclone
from haop.errors import HaopError

WITHOUT_PROBES = "--exclude=/haop-probe-*"


class Owner(Enum):
    NOBODY = auto()  # The store has no system identifier.
    THIS_CLUSTER = auto()
    RELATIVE = auto()  # Upgrades have made these clusters of each other, so they share the store.


def owner_of(rclone: Rclone, folder: Folder) -> Owner:
    """Return who has begun the store.

    Raises:
        HaopError: it has the files of another cluster or of another password, which could not be told from ours.
    """
    if not rclone.encrypted_names("", WITHOUT_PROBES, f"--exclude=/{FILE_SNAPSHOTS}/**"):
        return Owner.NOBODY
    names, place = rclone.run("lsf", "closed:").decode(errors="replace").split("\n"), rclone.store.path
    if IDENTIFIER not in names:
        if any(re.fullmatch(r"[A-Za-z0-9._~/-]+", name) for name in names):  # The password decrypts the other files.
            return Owner.NOBODY
        raise HaopError(f"{place} has other files, or backups with another OFFSITE_PASSWORD: choose another prefix")
    identifier = rclone.read(IDENTIFIER)
    if identifier in {DAMAGED, folder.text(IDENTIFIER)}:
        return Owner.THIS_CLUSTER
    if identifier not in folder.text("relatives").splitlines():
        raise HaopError(f"{place} has the backups of another cluster: choose another prefix")
    return Owner.RELATIVE


def survey(rclone: Rclone) -> str:
    """Return "empty", "backups" with the identifier of the store's first cluster, or "unreadable".

    The last answer is for other files, and for backups with another password.
    """
    if not rclone.encrypted_names("", WITHOUT_PROBES):
        return "empty"
    names = rclone.names("")
    if IDENTIFIER in names:
        return f"backups {re.sub(rb'[^0-9]', b'', rclone.run('cat', f'closed:{IDENTIFIER}')).decode()}"
    return "backups" if {"wal/", "backups/", "lines/"} & {*names} else "unreadable"


def probe(rclone: Rclone, work: Path) -> bool:
    """Write an object, read it, and delete it. Return whether the deletion has succeeded.

    Only the object's content is encrypted, so that a store that keeps it still counts as empty under another password.
    """
    rclone, name = rclone.configured(CONFIG_CLOSED_FILENAME_ENCRYPTION="off"), f"haop-probe-{os.urandom(8).hex()}"
    (file := work / "probe").write_text(f"{name}\n", encoding="ascii")
    try:
        rclone.upload(file, name)
    except StoreFailed as error:
        raise HaopError(f"the offsite store cannot be written: {error}") from error
    try:
        problem = "" if rclone.run("cat", f"closed:{name}") == file.read_bytes() else "unknown reason"
    except StoreFailed as error:
        problem = error.message
    is_deleted = False
    with suppress(StoreFailed):
        rclone.delete_one(name)
        is_deleted = True
    if problem:
        raise HaopError(f"the offsite store does not return what was written: {problem}")
    return is_deleted


def has_files(rclone: Rclone) -> bool:
    """Return whether restic has stored the application's files beside the backups."""
    return bool(rclone.encrypted_names(f"{FILE_SNAPSHOTS}/", "--exclude=/deletion-test"))
