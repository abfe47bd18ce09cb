"""The other machine's `haop.toml` and `.env`, as the link keeps them."""

import hashlib
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from haop.project import ENV, env_file, pairing
from haop.system import state_file

_EARLIER = "earlier_passwords.json"
_MOST_EARLIER = 5


def read(records: Path, name: str) -> dict[str, str]:
    """The texts by their file names; none if they are not stored."""
    with suppress(FileNotFoundError, ValueError):
        return dict(json.loads((records / pairing.FOLDER / name).read_bytes()))
    return {}


def write(records: Path, name: str, files: Mapping[str, str]) -> None:
    if files != read(records, name):
        state_file.replace(records / pairing.FOLDER / name, json.dumps(files), mode=0o600)


def variables(records: Path, name: str) -> dict[str, str]:
    return env_file.values(read(records, name).get(ENV, ""))


def earlier_passwords(records: Path) -> dict[str, list[str]]:
    """By key, what the source's `.env` had before, the newest first. A follower's data may still have any of them."""
    with suppress(FileNotFoundError, ValueError):
        return dict(json.loads((records / pairing.FOLDER / _EARLIER).read_bytes()))
    return {}


def note_earlier_passwords(records: Path, name: str, files: Mapping[str, str]) -> None:
    """Before these files of the source replace the stored ones of that name."""
    present, known = env_file.values(files.get(ENV, "")), earlier_passwords(records)
    changed = {
        key: [*dict.fromkeys((password, *known.get(key, ())))][:_MOST_EARLIER]
        for key, password in variables(records, name).items()
        if is_role_password(key) and present.get(key, password) != password
    }
    if changed:
        state_file.replace(records / pairing.FOLDER / _EARLIER, json.dumps(known | changed), mode=0o600)


def is_role_password(key: str) -> bool:
    """Whether a key of `.env` is the password of a role, which the data have, too."""
    return bool(re.fullmatch(r"(DATABASE|HAOP_ADMIN|MONITOR|POSTGRES|REPLICATION|REWIND|ROLE_\w+)_PASSWORD", key))


def digest(files: Mapping[str, str]) -> str:
    return hashlib.sha256(json.dumps(files, sort_keys=True).encode()).hexdigest()[:32]
