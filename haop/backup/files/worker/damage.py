"""Runs `restic check`, and tells damage from a store that fails.

restic counts and reports both alike, so only its words tell them apart. The words for damage are restic's own, and
few; those for a failure are the store's, and may be any.
"""

import re

from haop.backup.files.protocol import BACKUPS
from haop.backup.files.worker.restic import FAILED, Restic

_ADVICE = ("The repository ", "restic repair ", "Damaged pack files ", "error for tree ")
_MISSING_PACK = re.compile(r"pack \w+: does not exist")
_NOT_INDEXED = re.compile(r"not found in (the )?(index|repository)")
_UNREADABLE_SNAPSHOT = re.compile(r"failed to load snapshot .*: invalid data returned")
_WRONG_CONTENT = re.compile(
    r"unexpected file size|invalid data returned|ciphertext verification failed|wrong data returned"
    r"|^pack \w+ contains \d+ errors(?!.*partial download error)|^tree \w+: (file|dir node|node) "
    rf"|{BACKUPS}/\S+: input/output error"  # From a store, that error may be one of its network.
)
_RECOVERED = "check successful on second attempt"


def find(restic: Restic, *options: str) -> list[str]:
    """Return a line for each damage that a check with these options finds.

    Raises:
        HaopError: the check has failed without finding any.
    """
    output = restic.run("check", *options, accepted=[FAILED])
    if not output.code:
        return []
    errors = [each.removeprefix("error: ").partition("\n")[0] for each in output.errors]
    errors = [each for each in errors if each and not each.startswith(_ADVICE)]
    damage = [each for each in errors if _is_damage(each)]
    if damage and damage[0] != errors[0]:  # after a listing that has failed, restic misses every pack
        damage = [each for each in damage if not _MISSING_PACK.match(each)]
    if not damage:
        raise restic.failure(f"the check could not read everything: {errors[0]}" if errors else output.reason)
    return damage


def lacks_data(damage: list[str]) -> bool:
    """Return whether packs or indexes are gone."""
    return any(_MISSING_PACK.match(each) or _NOT_INDEXED.search(each) for each in damage)


def has_unreadable_snapshot(damage: list[str]) -> bool:
    """Return whether a file in `snapshots/` is damaged, which restic 0.18 cannot remove."""
    return any(map(_UNREADABLE_SNAPSHOT.search, damage))


def broken_packs(damage: list[str]) -> list[str]:
    """Return the IDs of the packs that exist and are damaged. restic's own list also has those of a broken download."""
    named = (re.match(r"pack (\w+)(: unexpected file size| contains)", each) for each in damage)
    return sorted({match[1] for match in named if match})


def _is_damage(error: str) -> bool:
    patterns = (_MISSING_PACK, _NOT_INDEXED, _WRONG_CONTENT)
    return not error.startswith(_RECOVERED) and any(each.search(error) for each in patterns)
