"""The other machine's `haop.toml` and `.env`, as the link keeps them."""

import hashlib
import json
import re
from collections.abc import Mapping
from pathlib import Path

from haop.core.project import ENV, env_file
from haop.core.state.record import Record
from haop.steps.follow.records import EARLIER_PASSWORDS

_MOST_EARLIER = 5


def read(records: Path, record: Record[dict[str, str]]) -> dict[str, str]:
    """Return the stored copies of the other machine's `haop.toml` and `.env` by name; empty if none are stored."""
    return record.read(records) or {}


def write(records: Path, record: Record[dict[str, str]], files: Mapping[str, str]) -> None:
    """Store the texts of the other machine's files in `record`, unless they are unchanged."""
    if files != read(records, record):
        record.update(records, lambda _: dict(files))


def variables(records: Path, record: Record[dict[str, str]]) -> dict[str, str]:
    """Return the variables of the `.env` in a record."""
    return env_file.values(read(records, record).get(ENV, ""))


def earlier_passwords(records: Path) -> dict[str, list[str]]:
    """Return the former passwords of the source's `.env` by key, the newest first.

    A follower's data may still have any of them.
    """
    return EARLIER_PASSWORDS.read(records) or {}


def record_earlier_passwords(records: Path, record: Record[dict[str, str]], files: Mapping[str, str]) -> None:
    """Remember the passwords in `record` that the source's new `files` are about to replace."""
    present = env_file.values(files.get(ENV, ""))
    replaced = {
        key: password
        for key, password in variables(records, record).items()
        if is_role_password(key) and present.get(key, password) != password
    }
    if replaced:
        with EARLIER_PASSWORDS.locked(records):  # both the link and commands add some
            known = earlier_passwords(records)
            for key, password in replaced.items():
                known[key] = [*dict.fromkeys((password, *known.get(key, ())))][:_MOST_EARLIER]
            EARLIER_PASSWORDS.write(records, known)


def is_role_password(key: str) -> bool:
    """Return whether a key of `.env` is the password of a role, which the data have, too."""
    return bool(re.fullmatch(r"(DATABASE|HAOP_ADMIN|MONITOR|POSTGRES|REPLICATION|REWIND|ROLE_\w+)_PASSWORD", key))


def digest(files: Mapping[str, str]) -> str:
    """Return a hash of the files' names and texts."""
    return hashlib.sha256(json.dumps(files, sort_keys=True).encode()).hexdigest()[:32]
