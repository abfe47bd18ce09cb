"""Lists the whole store for a restore, and downloads its files."""

import gzip
import json
import os
import shutil
import time
import zlib
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Self

from haop.backup.repository import ORIGINAL_LINEAGE
from haop.backup.store.failures import Cause, StoreFailed
from haop.backup.store.rules import contents
from haop.backup.store.rules.contents import File
from haop.backup.store.rules.objects import Listed
from haop.backup.store.worker import journals, partial
from haop.backup.store.worker.ownership import WITHOUT_PROBES
from haop.backup.store.worker.rclone import NO_FOLDER, Rclone
from haop.errors import HaopError

FOR_FETCH, FOR_CONFIGURATION = "listing.json", "listing-for-configuration.json"
_KEPT_SECONDS = 10
_VERSIONS = "CONFIG_STORE_VERSIONS"


class NotGiven(HaopError):
    """A listed object is gone: a cluster that still runs may have replaced or pruned it."""

    def __init__(self, name: str) -> None:
        super().__init__(f"the offsite store lists {name}, and does not give it")


@dataclass(frozen=True)
class Reader:
    """The store as one listing has shown it."""

    rclone: Rclone  # with the settings under which the listed names are valid
    listed: Sequence[Listed]
    listed_at: float

    @classmethod
    def open(cls, rclone: Rclone) -> Self:
        """List the store; with its earlier versions, if the store and the key allow that."""
        rclone, listed = _list_with_versions(rclone)
        if not (own := contents.own_objects(listed)) and not rclone.stored_before:
            _require_empty(rclone)
        return cls(rclone, own, time.time())

    @classmethod
    def kept(cls, rclone: Rclone, file: Path) -> Self | None:
        """Return the listing in a file of `keep`, once; None unless it is of this store, and a few seconds old."""
        if rclone.store.as_of:
            return None
        try:
            listed_at, store, has_versions, rows = json.loads(file.read_bytes())
            file.unlink()
        except OSError, ValueError:
            return None
        if store != rclone.store.path or not 0 <= time.time() - listed_at <= _KEPT_SECONDS:
            return None
        return cls(rclone.configured(**{_VERSIONS: has_versions}), [Listed(*row) for row in rows], listed_at)

    def keep(self, folder: Path) -> None:
        """Save the listing for the commands that a restore runs next: each request costs a start and a login."""
        if self.rclone.store.as_of:
            return
        has_versions = self.rclone.variables.get(f"RCLONE_{_VERSIONS}", "")
        text = json.dumps([self.listed_at, self.rclone.store.path, has_versions, self.listed])
        with suppress(OSError):  # Only the service has that folder.
            for name in (FOR_FETCH, FOR_CONFIGURATION):
                (new := folder / f"listing.{os.getpid()}").write_text(text, encoding="ascii")
                new.replace(folder / name)

    @cached_property
    def files(self) -> list[File]:
        return contents.files_of(self.listed)

    def download(self, files: Sequence[File], target: Path) -> list[str]:
        """Copy files to their paths below a folder, and return the objects that the store has not given."""
        target.mkdir(parents=True, exist_ok=True)
        if not (names := [name for file in files for name in file.objects]):
            return []
        self.rclone.download("", names, target)
        missing = [name for name in names if not (target / name).is_file()]
        for file in files:
            if file.pieces:
                _join(file, target)
            elif file.source not in missing:
                _give_name(file, target)
        return missing


def require_all(missing: Iterable[str]) -> None:
    """Fail if a download has missed objects. Before format 10, a partial segment may have been replaced meanwhile."""
    for name in missing:
        if not name.endswith(".partial.gz"):
            raise NotGiven(name)


def _list_with_versions(rclone: Rclone) -> tuple[Rclone, list[Listed]]:
    store = rclone.store
    if not (store.sftp or store.as_of):
        with suppress(StoreFailed):
            return (with_versions := rclone.configured(**{_VERSIONS: "true"})), _list_everything(with_versions)
    try:
        return rclone, _list_everything(rclone)
    except StoreFailed as error:
        if not store.as_of or error.cause is not Cause.UNSUPPORTED:
            raise
    # A store without versions may forbid overwrites instead. An intruder can then only add objects.
    earlier = replace(rclone.configured(CONFIG_STORE_VERSION_AT=""), stored_before=store.as_of)
    return earlier, _list_everything(earlier)


def _list_everything(rclone: Rclone) -> list[Listed]:
    """List the journals first: a cluster that still runs uploads a segment before the pieces of the next one."""
    with ThreadPoolExecutor(1) as pool:
        names = pool.submit(journals.lineage_names, rclone)
        listed = [*journals.newest_batch(rclone, ORIGINAL_LINEAGE)]
    for name in names.result():
        if name != ORIGINAL_LINEAGE:
            listed += journals.newest_batch(rclone, name)
    return [*listed, *rclone.objects("", "--recursive", "--exclude=journal/**")]


def _require_empty(rclone: Rclone) -> None:
    """After a listing without any object, fail if the password or the bucket's name is wrong instead."""
    store = rclone.store
    try:
        printed = rclone.run("lsf", "--files-only", "--max-depth=2", WITHOUT_PROBES, f"store:{store.path}/")
    except StoreFailed as error:
        if error.returncode != NO_FOLDER:
            raise
        if store.sftp:
            return
        check = "check its name, the region, and that the endpoint has no path"
        raise HaopError(f"the bucket {store.path.partition('/')[0]} does not exist: {check}") from error
    if problem := contents.why_no_backups(store.path, printed.decode(errors="replace").splitlines()):
        raise HaopError(problem)


def _join(file: File, folder: Path) -> None:
    if not (pieces := [(offset, folder / name) for offset, name in file.pieces if (folder / name).is_file()]):
        return
    batch, target = pieces[0][1].parent, folder / file.path
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        partial.join(pieces, batch / "joined", target)
    except (OSError, EOFError, zlib.error) as error:
        raise HaopError(f"the pieces of {file.path} cannot be joined: {error}") from error
    shutil.rmtree(batch.parent)


def _give_name(file: File, folder: Path) -> None:
    path = (folder / file.source).replace(folder / file.path)
    if not file.path.endswith(".history.gz"):
        return
    try:
        (plain := path.with_suffix("")).write_bytes(gzip.decompress(path.read_bytes()))
    except (gzip.BadGzipFile, EOFError, zlib.error) as error:
        raise HaopError(f"{file.path} of the offsite store is damaged: {error}") from error
    shutil.copystat(path, plain)
    path.unlink()
