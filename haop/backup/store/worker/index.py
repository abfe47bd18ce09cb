"""Stores the index of a machine's stacks. Each version is a new object, because a store may refuse to replace one."""

from contextlib import suppress
from pathlib import Path

from haop.backup.store.failures import StoreFailed
from haop.backup.store.worker.ownership import WITHOUT_PROBES
from haop.backup.store.worker.rclone import DAMAGED, Rclone

_KEPT_VERSIONS = 20


def run(rclone: Rclone, file: Path | None) -> list[str]:
    """Store a file if one is given, and return the lines of the index that the store then has."""
    if file:
        _write(rclone, file)
    return _read(rclone).splitlines()


def _read(rclone: Rclone) -> str:
    """Return the newest version that decrypts; "" if the store is empty, and "unreadable" if no name decrypts."""
    for version in reversed(_versions(rclone)):
        if (text := rclone.read(_name(version))) not in {"", DAMAGED}:
            return text
    if rclone.encrypted_names("", WITHOUT_PROBES) and not rclone.names(""):
        return "unreadable"
    return ""


def _write(rclone: Rclone, file: Path) -> None:
    """Store a file as the newest version. The versions are counted, so no clock decides which one that is."""
    versions = _versions(rclone)
    rclone.upload(file, _name(max(versions, default=0) + 1))
    if expired := versions[:-_KEPT_VERSIONS]:
        with suppress(StoreFailed):  # A store with object lock keeps them.
            rclone.delete("", [*map(_name, expired)])


def _versions(rclone: Rclone) -> list[int]:
    numbers = (name.removeprefix("index-").removesuffix(".json") for name in rclone.names("", "--files-only"))
    return sorted(int(number) for number in numbers if number.isdecimal())


def _name(version: int) -> str:
    return f"index-{version}.json"
