"""Finds restic's repositories, and notices when the newest has lost objects.

The first repository is the folder `haop-files/` itself. One that replaces it is `haop-files/repository-2/`, and so on.
Only the newest is written and pruned; a restore reads all that still open.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

from haop.backup.files.protocol import ATTACHMENT, CACHE, Inspect, Opening, Snapshot, SnapshotsLost
from haop.backup.files.worker import damage
from haop.backup.files.worker.restic import NO_KEY, NO_REPOSITORY, Restic
from haop.system import state_file

_LATER = re.compile(r"repository-([1-9]\d*)")
_OBJECT = re.compile(r"config|(keys|index|snapshots|data/[0-9a-f]{2})/[0-9a-f]{64}")
_KNOWN_OBJECTS = Path(CACHE, "objects")  # of the newest repository, after its last snapshot


class Repositories:
    """The repositories of one store, or of one folder for backups."""

    def __init__(self, first: Restic) -> None:
        self._first = first
        self.is_suspect = False  # `for_snapshot` has found a sign of damage, which a check has to confirm
        later = (_LATER.fullmatch(name) for name in first.backend.lister.names())
        self._numbers = sorted({1, *(int(each[1]) for each in later if each)})

    @property
    def _earlier(self) -> list[Restic]:
        return [*map(self._numbered, self._numbers[:-1])]

    @property
    def newest(self) -> Restic:
        """The repository that gets the snapshots."""
        return self._numbered(self._numbers[-1])

    def snapshots(self) -> list[Snapshot]:
        """Return the snapshots of the newest repository and of the earlier ones that open, the oldest first."""
        found = self.newest.snapshots()
        for restic in filter(opens, self._earlier):
            found += restic.snapshots()
        return sorted((each for each in found if ATTACHMENT not in each.tags), key=lambda each: each.began)

    def holding(self, snapshot: str) -> Restic:
        """Return the repository that has the snapshot with this ID; else the newest."""
        earlier = (each for each in self._earlier if snapshot in each.backend.lister.below("snapshots").names())
        return next(earlier, self.newest)

    def open_for_writing(self, opening: Opening, needed: Collection[str] = ()) -> Restic:
        """Return the repository for a snapshot that needs these others. Raises as `for_snapshot` does."""
        self.newest.backend.keep_private(is_behind_closed_folder=opening.is_behind_closed_folder)
        if opening.takes_over:
            self.newest.remove_all_locks()
        return self.for_snapshot(opening.inspection, needed) if opening.inspection else self.newest

    def for_snapshot(self, job: Inspect, needed: Collection[str] = ()) -> Restic:
        """Return the repository for a snapshot: the newest, or a new one if that has lost objects.

        Raises:
            SnapshotsLost: objects are gone, and the job does not say that this has been reported.
        """
        objects, known = _objects(self.newest), _known_objects()
        if not (objects or job.previous):
            return self.newest
        loss = self._loss(objects, known)
        has_had_snapshots = job.previous or any(each.startswith(("snapshots/", "data/")) for each in objects)
        if loss and has_had_snapshots and not job.is_loss_reported:  # else an `init` was killed
            raise SnapshotsLost(loss)
        if not loss and known and f"snapshots/{job.previous}" in known.keys() - objects.keys():
            raise SnapshotsLost("the newest snapshot was gone")
        if any(f"snapshots/{snapshot}" not in objects for snapshot in needed):
            raise SnapshotsLost("the snapshot of an image or a dump was gone")
        if loss and objects:
            self._numbers.append(self._numbers[-1] + 1)
        return self.newest

    def _loss(self, objects: Mapping[str, int], known: Mapping[str, int | None] | None) -> str:
        """Return what the newest repository lacks. restic has to confirm it: a listing may be wrong, or follow a prune.

        A key that exists, but does not take the password, is no loss: the password may be wrong.
        """
        if not (_has_key(objects) and "config" in objects):
            return _lost_entry(self.newest, objects)
        if known is not None and known.keys() <= objects.keys():
            self.is_suspect = known != objects  # an object has another size, or is not of this machine's snapshots
            return ""
        errors = damage.find(self.newest, *["--with-cache"] * bool(known))  # after a repair the cache could hide damage
        if damage.has_unreadable_snapshot(errors):
            return "a snapshot in restic's repository was unreadable"
        if damage.lacks_data(errors):
            return "data of restic's repository were gone"
        self.is_suspect = bool(errors) or any(objects.get(name, size) != size for name, size in (known or {}).items())
        return ""

    def _numbered(self, number: int) -> Restic:
        if number == 1:
            return self._first
        return replace(self._first, backend=self._first.backend.below(f"repository-{number}"))


def inspect(repositories: Repositories, job: Inspect) -> bool:
    """Raise `SnapshotsLost` if the next snapshot would."""
    repositories.for_snapshot(job)
    return True


def remember_objects(restic: Restic, *, is_verified: bool) -> None:
    """Record a repository's objects and their sizes. While the listing stays the same, it needs no `restic check`."""
    lines = (f"{name} {size}" if is_verified else name for name, size in sorted(_objects(restic).items()))
    state_file.replace(_KNOWN_OBJECTS, "\n".join(lines), mode=0o600, durable=False)


def forget_objects() -> None:
    """Let the next snapshot check the repository."""
    _KNOWN_OBJECTS.unlink(missing_ok=True)


def opens(restic: Restic) -> bool:
    """Return whether the repository has its configuration, and a key for the password."""
    return not restic.run("cat", "config", "--no-lock", accepted=[NO_REPOSITORY, NO_KEY]).code


def _objects(restic: Restic) -> dict[str, int]:
    return {name: size for name, size in restic.backend.lister.objects().items() if _OBJECT.fullmatch(name)}


def _known_objects() -> dict[str, int | None] | None:
    """Return the objects after the last snapshot. One without a size is not verified; 0.6.0 has recorded none."""
    if not _KNOWN_OBJECTS.exists():
        return None
    entries = (line.partition(" ") for line in _KNOWN_OBJECTS.read_text(encoding="utf-8").splitlines())
    return {name: int(size) if size.isdecimal() else None for name, _, size in entries}


def _lost_entry(restic: Restic, objects: Collection[str]) -> str:
    """Return what is gone of a repository that does not open, whose listing lacks its key or its configuration."""
    if opens(restic):
        return ""
    if not objects:
        return "restic's repository was gone"
    return f"the {'configuration' if _has_key(objects) else 'key'} of restic's repository was gone"


def _has_key(objects: Collection[str]) -> bool:
    return any(each.startswith("keys/") for each in objects)
