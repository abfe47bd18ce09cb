"""Runs each job of `protocol.py` with its function."""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any

from haop.backup.files import protocol
from haop.backup.files.worker import (
    attachment,
    backend,
    deleted,
    listing,
    maintenance,
    repositories,
    restore,
    snapshot,
    swap,
    version_comparison,
    version_staging,
)
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import Restic
from haop.backup.store.remote import Store
from haop.core.state.record import converted

_READING: dict[type, Callable[[Repositories, Any], object]] = {
    protocol.ListSnapshots: listing.list_snapshots,
    protocol.ReadManifest: listing.read_manifest,
    protocol.Restore: restore.run,
    protocol.FindDeleted: deleted.find,
    protocol.Check: maintenance.check,
    protocol.Fetch: attachment.fetch,
    protocol.CompareVersion: version_comparison.compare,
    protocol.StageVersion: version_staging.stage,
}
_WRITING: dict[type, Callable[[Repositories, Any], object]] = {
    protocol.Inspect: repositories.inspect,
    protocol.Attach: attachment.store,
    protocol.Take: snapshot.take,
    protocol.Prune: maintenance.prune,
    protocol.Repair: maintenance.repair,
}
_WITHOUT_REPOSITORY: dict[type, Callable[[Any], object]] = {
    protocol.FindFiles: swap.find_files,
    protocol.Swap: swap.swap,
    protocol.Settle: swap.settle,
    protocol.InstallVersion: version_staging.install,
    protocol.DiscardVersion: version_staging.discard,
}


def results(first: Any, later: Iterator[Any], report: Callable[[str], None]) -> Iterator[object]:
    """Yield the result of the first request, and those of the later ones if they share the container."""
    if (kind := getattr(protocol, first["kind"])) in _WITHOUT_REPOSITORY:
        yield _WITHOUT_REPOSITORY[kind](converted(first["job"], kind))
        return
    store = converted(first["store"], Store) if first["store"] else None
    opened = Repositories(Restic(backend.connect(store, writes=kind in _WRITING), report))
    for request in chain([first], later if first["is_shared"] else ()):
        kind = getattr(protocol, request["kind"])
        yield (_READING | _WRITING)[kind](opened, converted(request["job"], kind))
