"""Decides which edits `haop up --yes` carries without being asked to. Pure."""

import re
from collections.abc import Collection, Sequence

from haop.steps.drift.comparison import Drift
from haop.steps.drift.keys import SETTING, kind_of, name_of

# These are turned off for a bulk load, and must not reach the standbys or outlast it.
_UNSAFE = frozenset({"fsync", "full_page_writes", "synchronous_commit", "autovacuum", "zero_damaged_pages"})
_NAMES_FILES = re.compile(r"(file|files|dir|directory|path|library|libraries|provider)$")


def keys(drifts: Sequence[Drift], reloadable: Collection[str], *, has_new_image: bool) -> set[str]:
    """Return the keys of the settings that are safe to write into `haop.toml`, and that need no restart.

    Args:
        drifts: the edits of the service and of ALTER SYSTEM. Both may have the same key.
        reloadable: the names of the settings that the server knows, and that a reload applies.
        has_new_image: whether the service has an image that the nodes lack.
    """
    left = {drift.key for drift in drifts if not _is_plain_setting(drift, reloadable)}
    carried = {drift.key for drift in drifts} - left
    if left or has_new_image:  # Such a setting may need the mount, the library or the image that the nodes lack.
        return {key for key in carried if not _NAMES_FILES.search(key)}
    return carried


def _is_plain_setting(drift: Drift, reloadable: Collection[str]) -> bool:
    name = name_of(drift.key)
    is_setting = kind_of(drift.key) == SETTING and drift.is_supported and not drift.is_conflict
    return is_setting and name in reloadable and name not in _UNSAFE
