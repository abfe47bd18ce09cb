"""For the drill: reads the objects that a restore would fetch, and keeps none."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from haop.backup.store.rules import contents, fetching, lineages
from haop.backup.store.rules.contents import File
from haop.backup.store.worker import tools
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.reader import NotGiven, Reader
from haop.errors import HaopError


def verify(rclone: Rclone, work: Path, lineage: str, segment: str, backups: Sequence[str]) -> int:
    """Read these backups and the WAL from a segment on, and return their bytes.

    Decryption authenticates each block. A backup's files are also compared with the checksums from before their upload.
    """
    store = Reader.open(rclone)
    needed = fetching.for_recovery(contents.in_lineage(store.files, lineage), segment, backups)
    by_path = {file.path: file for file in needed.values()}
    for backup in backups:
        if f"backups/{backup}.tar.gz" not in needed:  # A plain data directory has no file of checksums.
            _verify_backup(store.rclone, work / "errors", by_path, f"{lineages.prefix_of(lineage)}backups/{backup}")
    names = fetching.without_checksums(needed.values())
    readable = store.rclone.readable(names) if names else set()
    for name in names:
        if name not in readable and fetching.must_stay(name):
            raise NotGiven(name)
    return sum(file.size for file in needed.values())


def _verify_backup(rclone: Rclone, errors: Path, files: Mapping[str, File], folder: str) -> None:
    def source(name: str) -> str:
        if f"{folder}/{name}" not in files:
            raise HaopError(f"the offsite store lacks {folder}/{name}")
        return files[f"{folder}/{name}"].source

    damaged = f"backup {folder.rpartition('/')[2]} is damaged"
    with rclone.stream(source("checksums"), errors) as content:
        lines = content.read().decode(errors="replace").splitlines()
    if not lines:
        raise HaopError(f"{damaged}: it has no checksums")
    for line in lines:
        *expected, name = line.split(" ", 2)
        with rclone.stream(source(name), errors) as content:
            actual = tools.checksum_of(content)
        if actual != expected:
            raise HaopError(f"{damaged}: {name} differs from its checksum")
