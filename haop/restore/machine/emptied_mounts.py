"""Takes each mount that was emptied before the loss of the machine from the last snapshot that has its files."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from haop.application.nesting import is_in
from haop.backup.files import choice, emptied, restore
from haop.backup.files.choice import Choice, moment
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import REPAIRED, Listing, Refill, Snapshot
from haop.errors import HaopError
from haop.restore.checks import snapshot as check
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


@dataclass(frozen=True, slots=True)
class StoredFiles:
    """The snapshot that fits the restore's target. With `refills`, the manifest describes what comes back."""

    repository: FileRepository
    chosen: Choice
    manifest: Manifest
    is_latest: bool
    snapshots: Sequence[Snapshot] = ()  # all of the cluster
    refills: tuple[Refill, ...] = ()


def refilled(stored: StoredFiles, progress: Progress) -> StoredFiles:
    """Return the files with the emptied mounts refilled. A loss whose snapshot is gone or damaged stays a problem."""
    chosen, manifest = stored.chosen, stored.manifest
    times = {check.last_full(chosen, manifest, problem) for problem in manifest.problems}
    for at in sorted(filter(None, times)):
        full = choice.at_time(stored.snapshots, at).snapshot
        if full.ended <= at and full != chosen.snapshot and REPAIRED not in full.tags:
            with tolerated(f"the snapshot of {moment(full.began)} cannot be read", HaopError):
                earlier = restore.read_manifest(stored.repository, Listing((), {}), full, progress)
                for problem in (each for each in manifest.problems if check.last_full(chosen, manifest, each) == at):
                    stored = _with_refill(stored, problem, full, earlier)
    return stored


def _with_refill(stored: StoredFiles, problem: str, full: Snapshot, earlier: Manifest) -> StoredFiles:
    manifest, chosen = stored.manifest, stored.chosen
    source = next((each for each in earlier.mounts if problem.startswith(f"{each.name} had ")), None)
    if not source or any(is_in(dump.folder, source.path) for dump in earlier.dumps.values() if dump.snapshot):
        return stored  # The printed command loads the earlier dump.
    files = earlier.file_counts.get(source.name, 0)
    lost = emptied.Contents(name=source.name, targets=source.targets, files=files, at=math.ceil(full.ended))
    problems = check.problems_of(earlier, source, "")
    # The last full snapshot may be gone, so that this is another one. 0.5.0 has recorded no counts.
    is_full = problem.startswith(f"{lost.name} had {lost.amount} at ") if earlier.file_counts else not problems
    if not is_full:
        return stored
    mount = emptied.successor(lost, manifest.mounts)
    if not mount and any(is_in(source.path, m.path) or is_in(m.path, source.path) for m in manifest.mounts):
        return stored  # the snapshot may still have these files, and newer ones
    note = (
        f"{problem}, so its files come from the snapshot of {moment(full.began)}; later ones are added unless they "
        "have the same name, and those from between that snapshot and the loss are in no snapshot"
    )
    path, name = (mount or source).path, (mount or source).name
    refill = Refill(snapshot=full.id, manifest=earlier, source=source.path, path=path, is_gone=not mount)
    solved = {problem, f"{source.location} is gone"}
    left = (each for each in (*manifest.problems, *problems) if each not in solved)
    return replace(
        stored,
        chosen=replace(
            chosen, snapshot=replace(chosen.snapshot, files=chosen.snapshot.files + files), notes=(*chosen.notes, note)
        ),
        manifest=replace(
            manifest,
            mounts=manifest.mounts if mount else (*manifest.mounts, source),
            problems=tuple(dict.fromkeys(left)),
            file_counts={**manifest.file_counts, name: files},
            path_checksums={**manifest.path_checksums, name: earlier.path_checksums.get(source.name, ())},
        ),
        refills=(*stored.refills, refill),
    )
