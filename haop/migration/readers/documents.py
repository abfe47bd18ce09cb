"""Converts the JSON of the records that earlier releases have written in another form. Pure.

A conversion only adds keys to an object, because the guard of such a release may still read the stored result.
"""

import re
from typing import Any

ADOPTION, FILE_BACKUP_STATUS, MINOR_UPGRADE = "adopt.json", "file-backup-status.json", "upgrade-minor.json"
PLACEMENT = "placement.json"
_MANY_FILES = 50  # 0.5.0 has watched a mount from this number of files on


def converted(name: str, document: Any) -> Any:
    """Return the parsed JSON of the record with this file name in today's form. A damaged one is returned as it is.

    >>> converted("upgrade-minor.json", [["shop", 100]])
    {'collations': [['shop', 100]]}
    """
    if name == MINOR_UPGRADE and isinstance(document, list):  # 0.2.0 stored only the list.
        return {"collations": document}
    if name == ADOPTION and isinstance(document, dict):
        return _with_restart_policy(document)
    if name == FILE_BACKUP_STATUS and isinstance(document, dict):
        return _with_contents(document)
    if name == PLACEMENT and isinstance(document, dict):  # Up to 0.6.0, a missing key of haop.toml meant off.
        return {"has_former_defaults": True, **document}
    return document


def _with_restart_policy(adoption: dict[str, Any]) -> dict[str, Any]:
    """0.3.0 and older have the old container's restart policy only in the commands that revert the adoption."""
    if adoption.get("restart_policy") is not None or not isinstance(commands := adoption.get("undo"), list):
        return adoption
    option = re.search(r"--restart=(\S+)", " ".join(map(str, commands)))
    return {**adoption, "restart_policy": option[1]} if option else adoption


def _with_contents(status: dict[str, Any]) -> dict[str, Any]:
    """0.5.0 has recorded only the names of the mounts with many files, and not when it has seen them."""
    if status.get("contents") or not (isinstance(names := status.get("filled"), list) and names):
        return status
    return {**status, "contents": [{"name": name, "files": _MANY_FILES} for name in names]}
