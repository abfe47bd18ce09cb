"""Lists the snapshots, and reads their manifests."""

import json
from contextlib import suppress
from pathlib import Path

from haop.backup.files.manifest import MANIFEST, Manifest
from haop.backup.files.protocol import (
    REPLACES,
    WORK,
    Listing,
    ListSnapshots,
    ReadManifest,
)
from haop.backup.files.worker.repositories import Repositories
from haop.core.state.record import converted
from haop.errors import HaopError


def list_snapshots(repositories: Repositories, job: ListSnapshots) -> Listing:
    """List the snapshots, with the manifest of the last one before the target: that spares a further container."""
    listed, manifests = repositories.snapshots(), {}
    replaced = {each.tags.get(REPLACES) for each in listed}
    snapshots = [each for each in listed if each.id not in replaced]
    if earlier := [each.id for each in snapshots if job.time is None or each.ended <= job.time]:
        with suppress(HaopError):  # the restore may choose another snapshot, which is not damaged
            manifests[earlier[-1]] = read_manifest(repositories, ReadManifest(earlier[-1]))
    return Listing(tuple(snapshots), manifests)


def read_manifest(repositories: Repositories, job: ReadManifest) -> Manifest:
    file = Path(WORK, "manifest.json")
    repositories.holding(job.snapshot).run("dump", job.snapshot, MANIFEST, f"--target={file}")
    try:
        return converted(json.loads(file.read_bytes()), Manifest)
    except ValueError as error:
        raise HaopError(f"the snapshot's manifest cannot be read: {error}") from error
