"""The other machine's `haop.toml` and `.env`, as the link keeps them."""

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from haop.project import relation
from haop.system import state_file


def read(records: Path, name: str) -> dict[str, str]:
    """The texts by their file names; none if they are not stored."""
    with suppress(FileNotFoundError, ValueError):
        return dict(json.loads((records / relation.FOLDER / name).read_bytes()))
    return {}


def write(records: Path, name: str, files: Mapping[str, str]) -> None:
    if files != read(records, name):
        state_file.replace(records / relation.FOLDER / name, json.dumps(files), mode=0o600)


def digest(files: Mapping[str, str]) -> str:
    return hashlib.sha256(json.dumps(files, sort_keys=True).encode()).hexdigest()[:32]
