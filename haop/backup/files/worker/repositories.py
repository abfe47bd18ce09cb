"""Finds restic's repositories, and notices when the newest has lost objects.

The first repository is the folder `haop-files/` itself. One that replaces it is `haop-files/repository-2/`, and so on.
Only the newest is written and pruned; a restore reads all that still open.
"""

import re
from collections.abc import Set
from dataclasses import replace
from pathlib import Path

from haop.backup.files.protocol import CACHE, Inspect, Snapshot, SnapshotsLost
from haop.backup.files.worker.restic import FAILED, NO_KEY, NO_REPOSITORY, Output, Restic
from haop.errors import HaopError
from haop.system import state_file

_LATER = re.compile(r"repository-([1-9]\d*)")
_OBJECT = re.compile(r"config|(keys|index|snapshots|data/[0-9a-f]{2})/[0-9a-f]{64}")
_MISSING = re.compile(r"does not exist|not found in (the )?(index|repository)")  # `restic check` has no code for it
_UNREADABLE_SNAPSHOT = re.compile(r"failed to load snapshot .*: invalid data returned")
_KNOWN_OBJECTS = Path(CACHE, "objects")  # of the newest repository, after its last snapshot


class Repositories:
    """The repositories of one store, or of one folder for backups."""

    def __init__(self, first: Restic) -> None:
        self._first = first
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
        return sorted(found, key=lambda each: each.began)

    def holding(self, snapshot: str) -> Restic:
        """Return the repository that has the snapshot with this ID; else the newest."""
        earlier = (each for each in self._earlier if snapshot in each.backend.lister.below("snapshots").names())
        return next(earlier, self.newest)

    def for_snapshot(self, job: Inspect) -> Restic:
        """Return the repository for a snapshot: the newest, or a new one if that has lost objects.

        Raises:
            SnapshotsLost: objects are gone, and the job does not say that this has been reported.
        """
        objects = _objects(self.newest)
        known = set(_KNOWN_OBJECTS.read_text(encoding="utf-8").split()) if _KNOWN_OBJECTS.exists() else None
        if not (objects or job.previous):
            return self.newest
        loss = _loss(self.newest, objects, known)
        has_had_snapshots = job.previous or any(each.startswith(("snapshots/", "data/")) for each in objects)
        if loss and has_had_snapshots and not job.is_loss_reported:  # else an `init` was killed
            raise SnapshotsLost(loss)
        if not loss and known and f"snapshots/{job.previous}" in known - objects:
            raise SnapshotsLost("the newest snapshot was gone")
        if loss and objects:
            self._numbers.append(self._numbers[-1] + 1)
        return self.newest

    def _numbered(self, number: int) -> Restic:
        if number == 1:
            return self._first
        return replace(self._first, backend=self._first.backend.below(f"repository-{number}"))


def inspect(repositories: Repositories, job: Inspect) -> bool:
    """Raise `SnapshotsLost` if the next snapshot would."""
    repositories.for_snapshot(job)
    return True


def remember_objects(restic: Restic) -> None:
    """Record the objects of a repository that is whole. While none of them is gone, it needs no `restic check`."""
    state_file.replace(_KNOWN_OBJECTS, "\n".join(sorted(_objects(restic))), mode=0o600, durable=False)


def forget_objects() -> None:
    """Let the next snapshot check the repository."""
    _KNOWN_OBJECTS.unlink(missing_ok=True)


def opens(restic: Restic) -> bool:
    """Return whether the repository has its configuration, and a key for the password."""
    return not restic.run("cat", "config", "--no-lock", accepted=[NO_REPOSITORY, NO_KEY]).code


def has_unreadable_snapshot(check: Output) -> bool:
    """Return whether `restic check` has found a damaged file in `snapshots/`, which restic 0.18 cannot remove."""
    return any(map(_UNREADABLE_SNAPSHOT.search, check.errors))


def _objects(restic: Restic) -> set[str]:
    return {each for each in restic.backend.lister.objects() if _OBJECT.fullmatch(each)}


def _loss(restic: Restic, objects: Set[str], known: Set[str] | None) -> str:
    """Return what the repository lacks. restic itself has to confirm it: a listing may be wrong, or follow a prune.

    A key that exists, but does not take the password, is no loss: the password may be wrong.
    """
    has_key = any(each.startswith("keys/") for each in objects)
    if not (has_key and "config" in objects):
        if opens(restic):
            return ""
        if not objects:
            return "restic's repository was gone"
        return f"the {'configuration' if has_key else 'key'} of restic's repository was gone"
    if known is not None and known <= objects:
        return ""
    return _checked_loss(restic, with_cache=bool(known))  # after a repair the cache could hide the damage


def _checked_loss(restic: Restic, *, with_cache: bool) -> str:
    output = restic.run("check", *["--with-cache"] * with_cache, accepted=[FAILED])
    if has_unreadable_snapshot(output):
        return "a snapshot in restic's repository was unreadable"
    if output.code and any(map(_MISSING.search, (*output.errors, *output.lines))):
        return "data of restic's repository were gone"
    if output.code and not any(each["num_errors"] for each in output.of_type("summary")):
        raise HaopError(output.reason)
    return ""  # the weekly test reports any other damage
